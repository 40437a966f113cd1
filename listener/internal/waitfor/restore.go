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

// recordPassed notes which WaitFor calls the listener's checkpoint has caught up with. A checkpoint from before a
// restore from a backup proves nothing, so it returns the calls whose checkpoint must still be verified.
//
// The mark argument identifies the event to look up on the server for that purpose. It is zero if none is needed.
func (g *waitScope) recordPassed(list []*waiter, mark history.Mark) (unchecked []*waiter) {
	for _, w := range list {
		if !w.isPassed() {
			continue
		}

		// Keep the earliest checkpoint that we have seen beyond the awaited position, because we must verify that the
		// server's log reaches it. The checkpoint keeps advancing, and we may be asking a replica that lags. That
		// replica might never catch up with the newest value.
		if w.passedBy.IsStart() || !ordering.After(w.at, w.passedBy) {
			w.passedBy = w.at
			w.mark = mark
		}
		if w.at == g.cfg.From { // the user chose this start, so trust it even beyond the end of the stream
			w.end = w.at
		}
		if !w.isOver() || !w.mark.IsZero() {
			// Treat the stream as empty, so that the wait cannot end until the server confirms the checkpoint.
			w.end = eventstore.Start
			unchecked = append(unchecked, w)
		}
	}
	return unchecked
}

// checkWithinStream verifies that no restore from a backup has invalidated the checkpoints that WaitFor calls rely on.
// A checkpoint is valid if the server still has the event just before it.
//
// Each partition has its own checkpoint, so there can be many events to look up. Usually we have just read most of them
// while searching for the awaited events. Those are true in isMarkRead, and need no second request.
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

// checkWaiters verifies that the checkpoints of some WaitFor calls have survived any restore from a backup. These
// checkpoints all follow the same event, which the mark argument identifies. They are valid if the server still has
// that event. If it was removed, or none is given, we check only that no checkpoint is beyond the end of the stream.
//
// On success, it records in each element of the list how far the stream is known to reach.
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
			w.passedBy = eventstore.Start // forget it, so that we check again once an operator has fixed the checkpoint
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
