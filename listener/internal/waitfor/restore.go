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

// recordPassed finds the WaitFor calls whose event the listener's checkpoint has passed. It returns those that cannot
// succeed until we have verified that checkpoint with the server.
func (g *waitScope) recordPassed(list []*waiter, fingerprint history.Fingerprint) (unchecked []*waiter) {
	for _, w := range list {
		if !w.isPassed() {
			continue
		}

		// WaitFor cannot return until the server's log reaches the checkpoint that we record here. So keep the earliest
		// one: a lagging replica might never catch up with a checkpoint that keeps moving.
		if w.passedBy.IsStart() || !ordering.After(w.at, w.passedBy) {
			w.passedBy = w.at
			// A zero fingerprint means that we do not ask the server for the listener's last event. Either that event
			// is unknown, or it was read on the current connection, which a restore from a backup would have closed.
			w.fingerprint = fingerprint
		}
		if w.at == g.cfg.From { // the user chose this start, so trust it even beyond the end of the stream
			w.end = w.at
		}
		if !w.isOver() || !w.fingerprint.IsZero() {
			// Clearing w.end keeps WaitFor from returning until we have checked the checkpoint with the server.
			w.end = eventstore.Start
			unchecked = append(unchecked, w)
		}
	}
	return unchecked
}

// checkWithinStream makes sure, for each call in the list, that the server has the last event before the checkpoint.
func (g *waitScope) checkWithinStream(ctx context.Context, list []*waiter, isFingerprintRead map[history.Fingerprint]bool) error {
	byMark := make(map[history.Fingerprint][]*waiter)
	for _, w := range list {
		if isFingerprintRead[w.fingerprint] { // we have just read the event, so there is no need to ask the server for it
			w.end = eventstore.End
		} else {
			byMark[w.fingerprint] = append(byMark[w.fingerprint], w)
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
// It asks the server for the last event before the checkpoint, which fingerprint identifies.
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
			w.passedBy = eventstore.Start // discard this invalid checkpoint, so that we can pick up a corrected one
		}
		return fmt.Errorf("%w; %s", err, advice)
	case history.Same:
		end = eventstore.End
	case history.Gone:
		// We cannot compare the listener's last event with the server's copy: it was deleted, or we have no ID for it.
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
