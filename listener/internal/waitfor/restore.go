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

// recordPassed records which waiters' events the listener's checkpoint has passed. It returns the waiters for which we
// must still verify that checkpoint, because a restore from backup may have made it invalid.
func (g *waitScope) recordPassed(list []*waiter, fingerprint history.Fingerprint) (unchecked []*waiter) {
	for _, w := range list {
		if !w.isPassed() {
			continue
		}

		// Remember the first checkpoint that passed the awaited event, not the latest. We will ask a server to verify
		// it, and a lagging replica might never catch up with a checkpoint that keeps moving.
		if w.passedBy.IsStart() || !ordering.After(w.at, w.passedBy) {
			w.passedBy = w.at
			// Remember which event the checkpoint ends at, to check that the server still has it. The value is zero if
			// the event is unknown, or arrived on a connection that is still open, which rules out a restore.
			w.fingerprint = fingerprint
		}
		// Trust the starting position that the user configured, even if it is beyond the end of the stream.
		if w.at == g.cfg.From {
			w.end = w.at
		}
		if !w.isOver() || !w.fingerprint.IsZero() {
			// Keep this call waiting until we have verified the checkpoint, which may predate a restore from backup.
			// Clearing w.end does that, because no checkpoint beyond w.end is trusted.
			w.end = eventstore.Start
			unchecked = append(unchecked, w)
		}
	}
	return unchecked
}

// checkWithinStream verifies that the waiters' checkpoints match the server's data, which a restore can change.
func (g *waitScope) checkWithinStream(ctx context.Context, list []*waiter, isFingerprintRead map[history.Fingerprint]bool) error {
	byFingerprint := make(map[history.Fingerprint][]*waiter)
	for _, w := range list {
		if isFingerprintRead[w.fingerprint] { // we have just read the checkpoint's last event, so no check is needed
			w.end = eventstore.End
		} else {
			byFingerprint[w.fingerprint] = append(byFingerprint[w.fingerprint], w)
		}
	}

	fingerprints := slices.Collect(maps.Keys(byFingerprint))
	errs := make([]error, len(fingerprints))
	// Collect the errors rather than return them, so that one failed check does not cancel the others. A lagging
	// replica may fail on the newest checkpoint and still verify the older ones.
	_ = observe.InEach(ctx, len(fingerprints), func(ctx context.Context, i int) error {
		errs[i] = g.checkWaiters(ctx, byFingerprint[fingerprints[i]], fingerprints[i])
		return nil
	})
	return cmp.Or(errs...)
}

// checkWaiters verifies that the waiters' checkpoint is still valid, which it may not be after a restore from backup.
// fingerprint identifies the last event before the checkpoint, and we ask the server whether it still has that event.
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
			// Forget the invalid checkpoint, so that we pick up a new one once the user has corrected it.
			w.passedBy = eventstore.Start
		}
		return fmt.Errorf("%w; %s", err, advice)
	case history.Same:
		end = eventstore.End
	case history.Gone:
		// The event at the checkpoint is deleted or unknown, so we cannot compare it. Instead, just check that the
		// stream reaches as far as the checkpoint.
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
