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

// recordPassed finds the WaitFor calls whose event the listener has passed, and sets their passedBy field. It returns
// the calls that must wait until the server confirms that no restore from a backup has invalidated the checkpoint.
func (g *waitScope) recordPassed(list []*waiter, fingerprint history.Fingerprint) (unchecked []*waiter) {
	for _, w := range list {
		if !w.isPassed() {
			continue
		}

		// A server can confirm a checkpoint only once its log reaches that far. So keep the earliest checkpoint that is
		// past the awaited event. If we always took the latest, a lagging replica might never be able to confirm it.
		if w.passedBy.IsStart() || !ordering.After(w.at, w.passedBy) {
			w.passedBy = w.at
			// To detect a restored backup, we will ask the server for the listener's last event. fingerprint is zero if
			// that event is unknown, or if the connection that delivered it is still open, which rules out a restore.
			w.fingerprint = fingerprint
		}
		// The user chose Config.From, so it is valid even beyond the stream's end. Set w.end so that isOver accepts it.
		if w.at == g.cfg.From {
			w.end = w.at
		}
		if !w.isOver() || !w.fingerprint.IsZero() {
			// The database may have been restored from a backup. Clear w.end to keep the call waiting until we have
			// checked.
			w.end = eventstore.Start
			unchecked = append(unchecked, w)
		}
	}
	return unchecked
}

// checkWithinStream verifies that each waiter's checkpoint is still valid, which it may not be after a backup restore.
func (g *waitScope) checkWithinStream(ctx context.Context, list []*waiter, isFingerprintRead map[history.Fingerprint]bool) error {
	byMark := make(map[history.Fingerprint][]*waiter)
	for _, w := range list {
		if isFingerprintRead[w.fingerprint] { // the search found the checkpoint's last event, so the checkpoint is valid
			w.end = eventstore.End
		} else {
			byMark[w.fingerprint] = append(byMark[w.fingerprint], w)
		}
	}

	marks := slices.Collect(maps.Keys(byMark))
	errs := make([]error, len(marks))
	// The callback returns nil, because an error would cancel the other checks. A lagging replica may lack the events
	// needed to verify the newest checkpoint, and yet be able to verify the older ones.
	_ = observe.InEach(ctx, len(marks), func(ctx context.Context, i int) error {
		errs[i] = g.checkWaiters(ctx, byMark[marks[i]], marks[i])
		return nil
	})
	return cmp.Or(errs...)
}

// checkWaiters verifies that no restore from a backup has invalidated the checkpoint that the given WaitFor calls rely
// on. The checkpoint is valid if the server still has the last event before it, which fingerprint identifies.
func (g *waitScope) checkWaiters(ctx context.Context, list []*waiter, fingerprint history.Fingerprint) error {
	const advice = "if the database was restored, correct the read model and the checkpoint"
	at := eventstore.Start
	for _, w := range list {
		at = ordering.Later(at, w.at)
	}
	stream := g.cfg.History(g.cfg.Stream)
	end := eventstore.Start
	result, err := stream.Check(ctx, fingerprint)
	switch result {
	case history.Changed:
		for _, w := range list {
			// Forget the invalid checkpoint, or we would keep checking it even after the user has stored a corrected
			// one.
			w.passedBy = eventstore.Start
		}
		return fmt.Errorf("%w; %s", err, advice)
	case history.Same:
		end = eventstore.End
	case history.Gone:
		// We cannot look up the last event that the listener read, because that event was deleted or we lack its ID.
		// Settle for a weaker check, that the checkpoint is not beyond the end of the stream.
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
