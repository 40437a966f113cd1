package listener

import (
	"context"
	"fmt"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// origin is where the current subscription of a listener began.
type origin struct {
	mark       history.Mark
	connection int64
}

// doubtfulMark returns the mark of Status.Checkpoint, or zero if the listener has seen its record on this connection.
func (s *snapshot) doubtfulMark(connection int64) history.Mark {
	if s.mark != s.origin.mark && s.origin.connection == connection {
		return history.Mark{}
	}
	return s.mark
}

// checkWithinStream looks whether the checkpoints that have passed the events of waiters belong to the history of the
// server. After the restore of a backup, a checkpoint is also after new events that the listener has never handled. at is
// the checkpoint now.
func (g *waiting) checkWithinStream(ctx context.Context, list []*waiter, at eventstore.Checkpoint, mark history.Mark) error {
	doubtful := make(map[history.Mark][]*waiter)
	for _, w := range list {
		if !w.isPassedBy(at) {
			continue
		}
		// It keeps the first checkpoint, because a follower of a cluster may never reach the newest one.
		if w.passedBy.IsStart() || !ordering.After(at, w.passedBy) {
			w.passedBy, w.mark = at, mark
		}
		if at == g.cfg.From { // which may be beyond the end
			w.end = at
		}
		if !w.isOver(at) || !w.mark.IsZero() {
			w.end = eventstore.Start // the wait is not over before the check
			doubtful[w.mark] = append(doubtful[w.mark], w)
		}
	}
	for mark, list := range doubtful {
		if err := g.checkWaiters(ctx, list, at, mark); err != nil {
			return err
		}
	}
	return nil
}

// checkWaiters is checkWithinStream for waiters that have this mark.
func (g *waiting) checkWaiters(ctx context.Context, list []*waiter, at eventstore.Checkpoint, mark history.Mark) error {
	const advice = "if the database was restored, correct the read model and the checkpoint"
	stream, end := g.historyOf(g.cfg.Stream), eventstore.Start
	verdict, err := stream.Check(ctx, mark)
	switch verdict {
	case history.Changed:
		for _, w := range list {
			w.passedBy = eventstore.Start // a corrected checkpoint gets its own check
		}
		return fmt.Errorf("%w; %s", err, advice)
	case history.Same:
		end = eventstore.End
	case history.Gone:
		end, err = stream.End(ctx, at)
	case history.Unknown, history.Unreached:
	}
	if err != nil {
		return fmt.Errorf("check the checkpoint: %w", err)
	}
	for _, w := range list {
		w.end = end
	}
	if slices.ContainsFunc(list, func(w *waiter) bool { return !w.isOver(at) }) {
		return fmt.Errorf("%w: it is %q; %s", ErrBeyondEnd, at, advice)
	}
	return nil
}
