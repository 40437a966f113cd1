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

// recordPassed notes which blocked WaitFor calls have had their event passed by the listener's checkpoint. It returns
// those that cannot finish yet, because the server may have been restored from a backup since that checkpoint. To rule
// that out, the caller checks that the server still has the last event before the checkpoint. The mark argument
// identifies that event, or is zero if there is none to look up.
func (g *waitScope) recordPassed(list []*waiter, mark history.Mark) (unchecked []*waiter) {
	for _, w := range list {
		if !w.isPassed() {
			continue
		}

		// A restore from a backup shortens the server's log, so we will check that the log still extends to the
		// checkpoint. Use the first checkpoint that passed the awaited event, and not the latest. We may be asking a
		// replica that lags, and it might never catch up with a moving target.
		if w.passedBy.IsStart() || !ordering.After(w.at, w.passedBy) {
			w.passedBy = w.at
			w.mark = mark
		}
		if w.at == g.cfg.From { // the user chose this start, so trust it even beyond the end of the stream
			w.end = w.at
		}
		if !w.isOver() || !w.mark.IsZero() {
			// A restore from a backup may have cut the stream short of the checkpoint. Forget how far we thought the
			// stream reached, which keeps this call blocked until we have asked the server.
			w.end = eventstore.Start
			unchecked = append(unchecked, w)
		}
	}
	return unchecked
}

// checkWithinStream guards against a restore from a backup, which can leave a checkpoint past unhandled events. For
// each blocked caller in the list, it checks that the server still has the last event before the listener's checkpoint.
//
// With a checkpoint per partition, that could take many requests. But we have usually just read most of those events
// for another purpose. isMarkRead is true for the events already read, and we do not fetch them again.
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

// checkWaiters checks that no restore from a backup has erased events that the listener's checkpoint has passed. It
// asks the server for the last such event, which the mark argument identifies. If that event was deleted, or none is
// given, it checks only that the checkpoint is not beyond the end of the stream. The list holds the blocked callers
// that need this answer. On success, it sets their end fields, which lets them finish.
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
			w.passedBy = eventstore.Start // discard this invalid checkpoint, so that we can pick up a corrected one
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
