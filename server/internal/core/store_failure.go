package core

import (
	"context"
	"errors"
	"log/slog"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// If a batch cannot be stored, for example because the disk is full, the writer rolls it back and rejects all of its
// requests. Reads continue, and writes succeed again as soon as the store accepts them.

// textNotStored is the message that clients get when the store rejects a write. The cause is only logged.
const textNotStored = "The write failed and nothing was changed. See the server's log messages for the cause."

// ErrNotStored means that the store rejected the links that a projection tried to write.
var ErrNotStored = errors.New("the database is rejecting writes")

// failBatch rolls back a batch that could not be stored, and sends an error to each of its requests.
func (w *writer) failBatch(batch []*Request, cause error) {
	known := w.rollback(cause)
	for _, r := range batch {
		if s := w.scavenge; s != nil && s.request == r {
			w.scavenge = nil
			w.node.scavenging.Store(nil)
		}

		// If the rollback failed too, the batch may or may not be stored. A timeout tells the client exactly that.
		r.Answer = RejectedWrite(messages.CommitTimeout, -1)
		switch {
		case r.Command == messages.ScavengeDatabase && w.node.Dialect.Generation < Generation50:
			r.Scavenged = scavengeCompleted(pb.ScavengeDatabaseCompleted_Failed, textNotStored)
		case known || r.Command == messages.ScavengeDatabase:
			r.Rejection = textNotStored
		}
		w.reply(r)
	}
	w.flush()
}

// rollback discards the current batch and restores the writer's earlier state. It returns false if the store's rollback
// fails, which leaves it unknown whether the batch was stored. All later writes then fail until a restart.
func (w *writer) rollback(cause error) (known bool) {
	known = true
	if w.fatal == nil {
		w.fatal = w.store.Rollback()
		known = w.fatal == nil
	}

	w.end = w.store.Tip().End
	w.ids.RollbackTo(w.idsMark)
	w.transactions.endBatch(false)
	w.node.metadata.reset()

	if !w.storeFailing {
		w.storeFailing = true
		w.node.Log.LogAttrs(context.Background(), slog.LevelError, "the database is rejecting writes",
			slog.Any("err", cause), slog.Bool("needs_restart", w.fatal != nil))
	}
	return known
}
