package core

import (
	"context"
	"errors"
	"log/slog"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// If a batch cannot be stored, for example because the disk is full, the writer rolls it back and refuses all of its
// requests. Reads continue, and writes succeed again as soon as the store accepts them.

// textNotStored is the reply to the clients. The error of the store is in the log of the server.
const textNotStored = "The write failed and nothing was changed. See the server's log messages for the cause."

// ErrNotStored says that the store has refused the links of the projections.
var ErrNotStored = errors.New("the database is rejecting writes")

// failBatch rolls a batch back and replies to its requests. If the rollback fails too, nobody knows whether the batch
// was stored. The replies are timeouts in this case, and nothing is written any more.
func (w *writer) failBatch(batch []*Request, cause error) {
	known := w.rollback(cause)
	for _, r := range batch {
		if s := w.scavenge; s != nil && s.request == r {
			w.scavenge = nil
		}
		r.Answer = RefusedWrite(messages.CommitTimeout, -1)
		switch {
		case r.Command == messages.ScavengeDatabase && w.node.Dialect.Generation < Generation50:
			r.Scavenged = scavengeCompleted(pb.ScavengeDatabaseCompleted_Failed, textNotStored)
		case known || r.Command == messages.ScavengeDatabase:
			r.Refusal = textNotStored
		}
		w.reply(r)
	}
	w.flush()
}

// rollback restores the state before the current batch. It returns false if the store cannot say whether it has done
// so.
func (w *writer) rollback(cause error) (known bool) {
	known = true
	if w.fatal == nil {
		w.fatal = w.store.Rollback()
		known = w.fatal == nil
	}
	w.end = w.store.Tip().End
	w.ids.TakeBack(w.idsMark)
	w.transactions.endBatch(false)
	w.node.metadata.forget()
	if !w.storeFailing {
		w.storeFailing = true
		w.node.Log.LogAttrs(context.Background(), slog.LevelError, "the database is rejecting writes",
			slog.Any("err", cause), slog.Bool("needs_restart", w.fatal != nil))
	}
	return known
}
