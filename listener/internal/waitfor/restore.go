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

// After the restore of a backup, an old checkpoint can be past new events that the listener has never handled. So a
// checkpoint completes a wait only if it belongs to the history of the server.

// recordPassed saves the runner's checkpoint in each waiting call whose awaited position it has passed. It returns the
// calls for which we must still verify that no restore has invalidated that checkpoint. mark is the ID of the last
// event before the checkpoint, or zero if that ID needs no check.
func (g *waitScope) recordPassed(list []*waiter, mark history.Mark) (unchecked []*waiter) {
	for _, w := range list {
		if !w.isPassed() {
			continue
		}

		// Keep the earliest checkpoint that passed the target. We must verify it on the server, and a lagging follower
		// may never reach the newest checkpoint.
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

// checkWithinStream verifies that no restore of a backup has invalidated the checkpoints that passed the awaited
// events. A checkpoint is valid if the server still has the last event before it. Each partition has its own
// checkpoint, but most need no request, because findTargets has just read that event (see isMarkRead).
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

// checkWaiters verifies the checkpoints of the given waiting calls. All have the same last event before the checkpoint,
// which mark identifies, and the server must still have that event. If it was removed or mark is zero, we check instead
// that the stream extends to the checkpoints. It stores in waiter.end how far the stream is known to extend.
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
