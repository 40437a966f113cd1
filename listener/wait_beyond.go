package listener

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/consumer"
)

// checkWithinStream looks whether the checkpoints that have passed the events of waiters are within the stream. After the
// restore of a backup, a checkpoint is also after new events that the listener has never handled. at is the checkpoint now.
func (l *Listener) checkWithinStream(ctx context.Context, list []*waiter, at eventstore.Checkpoint) error {
	var doubtful []*waiter
	for _, w := range list {
		if !w.isPassedBy(at) {
			continue
		}
		// It keeps the first checkpoint, because a follower of a cluster may never reach the newest one.
		if w.passedBy.IsStart() || isAfter(w.passedBy, at) {
			w.passedBy = at
		}
		if at == l.cfg.From { // which may be beyond the end
			w.end = at
		}
		if !w.isOver(at) {
			doubtful = append(doubtful, w)
		}
	}
	if len(doubtful) == 0 {
		return nil
	}
	end, err := l.lastValidCheckpoint(ctx, at)
	if err != nil {
		return fmt.Errorf("find the end of the stream: %w", err)
	}
	for _, w := range doubtful {
		w.end = end
	}
	if slices.ContainsFunc(doubtful, func(w *waiter) bool { return !w.isOver(at) }) {
		return fmt.Errorf("%w: it is %q; if the database was restored, correct the read model and the checkpoint", ErrBeyondEnd, at)
	}
	return nil
}

// lastValidCheckpoint returns the last checkpoint that a listener can have now. Unlike endOfStream, it counts events that were
// deleted, and the records that $all hides.
func (l *Listener) lastValidCheckpoint(ctx context.Context, doubted eventstore.Checkpoint) (eventstore.Checkpoint, error) {
	if l.cfg.Stream == eventstore.AllStreams {
		return consumer.EndOfLog(ctx, l.client, doubted, l.cfg.CallOptions)
	}
	page, err := l.client.ReadPage(ctx, l.cfg.Stream, eventstore.End, 1,
		eventstore.Options(l.cfg.CallOptions...), eventstore.RawLinks(), eventstore.Backward())
	if errors.Is(err, eventstore.ErrStreamNotFound) {
		return eventstore.End, nil // it was deleted just now, so nothing says where it ends
	}
	return eventstore.At(page.Last + 1), err
}
