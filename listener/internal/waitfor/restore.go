package waitfor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/observe"
	"github.com/goeventstore/eventstore/subscription"
)

// After the restore of a backup, a checkpoint is also after new events that the listener has never handled. So it ends a wait only
// if it belongs to the history of the server.

// notePassed notes which checkpoint has passed the events of a runner's waiters, and returns those for which that needs a check.
func (g *waiting) notePassed(list []*waiter, mark history.Mark) (unchecked []*waiter) {
	for _, w := range list {
		if !w.isPassed() {
			continue
		}
		// It keeps the first checkpoint, because a follower of a cluster may never reach the newest one.
		if w.passedBy.IsStart() || !ordering.After(w.at, w.passedBy) {
			w.passedBy, w.mark = w.at, mark
		}
		if w.at == g.cfg.From { // which may be beyond the end
			w.end = w.at
		}
		if !w.isOver() || !w.mark.IsZero() {
			w.end = eventstore.Start // the wait is not over before the check
			unchecked = append(unchecked, w)
		}
	}
	return unchecked
}

// checkWithinStream checks the checkpoints that have passed the events of waiters. Each partition has its own, but most need no
// request, because the search has just read the records of their marks.
func (g *waiting) checkWithinStream(ctx context.Context, list []*waiter, isMarkRead map[history.Mark]bool) error {
	byMark := make(map[history.Mark][]*waiter)
	for _, w := range list {
		if isMarkRead[w.mark] {
			w.end = eventstore.End
		} else {
			byMark[w.mark] = append(byMark[w.mark], w)
		}
	}
	marks := slices.Collect(maps.Keys(byMark))
	errs := make([]error, len(marks))
	// On a follower that lags, the newest mark can fail at every look. That must not cancel the checks of the older ones.
	_ = observe.InEach(ctx, len(marks), func(ctx context.Context, i int) error {
		errs[i] = g.checkWaiters(ctx, byMark[marks[i]], marks[i])
		return nil
	})
	return cmp.Or(errs...)
}

// checkWaiters is checkWithinStream for waiters that have this mark.
func (g *waiting) checkWaiters(ctx context.Context, list []*waiter, mark history.Mark) error {
	const advice = "if the database was restored, correct the read model and the checkpoint"
	at := eventstore.Start
	for _, w := range list {
		at = ordering.Later(at, w.at)
	}
	stream, end := g.cfg.History(g.cfg.Stream), eventstore.Start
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
	if slices.ContainsFunc(list, func(w *waiter) bool { return !w.isOver() }) {
		return fmt.Errorf("%w: it is %q; %s", subscription.ErrBeyondEnd, at, advice)
	}
	return nil
}
