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

// recordPassed stores the listener's checkpoint in each WaitFor call for which the listener has got far enough. It
// returns the calls whose checkpoint must still be verified against the server's log. The last argument identifies the
// event to look up for that check, or is zero if there is none.
func (g *waitScope) recordPassed(list []*waiter, mark history.Mark) (unchecked []*waiter) {
	for _, w := range list {
		if !w.isPassed() {
			continue
		}

		// Remember the earliest checkpoint that was far enough, not the latest. We will ask the server whether its log
		// reaches that checkpoint. A lagging replica will get to a fixed position eventually, but might never catch up
		// with one that keeps advancing.
		if w.passedBy.IsStart() || !ordering.After(w.at, w.passedBy) {
			w.passedBy = w.at
			w.mark = mark
		}
		if w.at == g.cfg.From { // the user chose this start, so trust it even beyond the end of the stream
			w.end = w.at
		}
		if !w.isOver() || !w.mark.IsZero() {
			// The checkpoint may be invalid, if the server has since been restored from a backup. Clearing w.end keeps
			// WaitFor from returning until we have checked with the server.
			w.end = eventstore.Start
			unchecked = append(unchecked, w)
		}
	}
	return unchecked
}

// checkWithinStream verifies that the listener's checkpoints still match the server's log, which a restore from a
// backup may have rolled back. For each checkpoint, it asks the server whether the event just before it still exists.
//
// To save requests, it does not ask about events that we have only just read. Those are set to true in the given map.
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
	// The callback returns nil, because an error would cancel the other calls. A lagging replica may fail to confirm
	// the newest checkpoint every time, and that must not keep us from confirming the older ones.
	_ = observe.InEach(ctx, len(marks), func(ctx context.Context, i int) error {
		errs[i] = g.checkWaiters(ctx, byMark[marks[i]], marks[i])
		return nil
	})
	return cmp.Or(errs...)
}

// checkWaiters verifies that the listener's checkpoint is still valid, so that the given WaitFor calls can rely on it.
// A restore from a backup may have erased events that the listener had already read. To find out, we ask the server for
// the last event before the checkpoint, which the mark argument identifies.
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
	case history.Gone: // the event was deleted or none was given, so check only that the stream reaches the checkpoint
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
