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

// Restoring the server from a backup shortens its log, and new events then reuse old positions. A checkpoint from
// before the restore can thus be past new events that the listener has never handled. So before WaitFor trusts a
// checkpoint, it verifies that the checkpoint still matches the server's log.

// recordPassed saves the listener's checkpoint in each waiter whose awaited position it has passed. It returns the
// waiters for which we must still verify that checkpoint, because a restore from a backup may have invalidated it.
//
// mark identifies the last event before the checkpoint. It is zero if we need not check that the event still exists.
func (g *waitScope) recordPassed(list []*waiter, mark history.Mark) (unchecked []*waiter) {
	for _, w := range list {
		if !w.isPassed() {
			continue
		}

		// Remember the earliest checkpoint that we have seen beyond the awaited position. We will check that the
		// server's log reaches that checkpoint. If we always took the newest one, a lagging follower might never reach
		// it.
		if w.passedBy.IsStart() || !ordering.After(w.at, w.passedBy) {
			w.passedBy = w.at
			w.mark = mark
		}
		if w.at == g.cfg.From { // Config.From is valid even beyond the end of the stream
			w.end = w.at
		}
		if !w.isOver() || !w.mark.IsZero() {
			w.end = eventstore.Start // keep waiting until the checkpoint is verified
			unchecked = append(unchecked, w)
		}
	}
	return unchecked
}

// checkWithinStream verifies that no restore from a backup has invalidated the waiters' checkpoints. A checkpoint is
// valid if the server still has the last event before it. A history.Mark identifies that event.
//
// Each partition has its own checkpoint, so there can be many events to look up. We skip the events for which
// isMarkRead is true, usually the majority, because findTargets has just read them.
func (g *waitScope) checkWithinStream(ctx context.Context, list []*waiter, isMarkRead map[history.Mark]bool) error {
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
	// Collect the errors instead of returning them. On a follower that lags, the check of the newest checkpoint can
	// fail at every poll, and that must not cancel the checks of the older ones.
	_ = observe.InEach(ctx, len(marks), func(ctx context.Context, i int) error {
		errs[i] = g.checkWaiters(ctx, byMark[marks[i]], marks[i])
		return nil
	})
	return cmp.Or(errs...)
}

// checkWaiters verifies that the waiters' checkpoints still match the server's log. mark identifies the last event
// before each checkpoint, which is the same for all. The checkpoints are valid if the server still has that event. If
// the event was removed or mark is zero, we check only that no checkpoint is beyond the end of the stream.
//
// On success, each waiter.end is set to a position that the stream is known to reach.
func (g *waitScope) checkWaiters(ctx context.Context, list []*waiter, mark history.Mark) error {
	const advice = "if the database was restored, correct the read model and the checkpoint"
	at := eventstore.Start
	for _, w := range list {
		at = ordering.Later(at, w.at)
	}

	stream := g.cfg.History(g.cfg.Stream)
	end := eventstore.Start
	verdict, err := stream.Check(ctx, mark)
	switch verdict {
	case history.Changed:
		for _, w := range list {
			w.passedBy = eventstore.Start // forget the invalid checkpoint, so that a corrected one is verified anew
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
