package listener

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// A standby may be the release that can handle an event, so an instance that cannot lets it try. One that is stuck loses nothing
// by offering its lease. One that only holds events would keep the other keys waiting, so it does that only when asked.

// errGiveWay ends the work under a lease, so that a standby can acquire it.
var errGiveWay = errors.New("a standby may try")

// stuckAfter is about how long the checkpoint must stand still before a failing instance offers its lease.
const stuckAfter = 28 * time.Second

// turnMemory is how long an instance that has had its turn lets other standbys go first.
const turnMemory = 10 * time.Minute

// waitUntilStuck returns true once the listener has retried one event for stuckAfter, and false when ctx ends. It does not
// interrupt attempts that have a limit, because their count would begin again.
func (r *run) waitUntilStuck(ctx context.Context) bool {
	var before eventstore.Checkpoint
	for wasFailing := false; ; {
		// The random part keeps two stuck instances from always passing the lease to each other.
		wait := stuckAfter + rand.N(stuckAfter/7) // #nosec G404 -- it is not a secret
		if pause.For(ctx, wait) != nil {
			return false
		}
		isEndless := r.problems.has(handlerFails) && r.cfg.OnFailure.attempts == 0
		isFailing := isEndless || r.problems.has(storeFails) || r.problems.has(holdsTooMany)
		at := r.tracker.snapshot().status.Checkpoint
		if isFailing && wasFailing && at == before {
			return true
		}
		before, wasFailing = at, isFailing
	}
}

// giveWay waits until each standby has looked at the free lease.
func (h *leaseHolder) giveWay(ctx context.Context) error {
	h.cfg.Logger.InfoContext(ctx, "a listener lets a standby try", slog.String("listener", h.cfg.Name))
	h.tracker.update(func(s *Status) {
		if s.State != StateRetrying { // without a standby, that soon continues
			s.State = StateWaiting
		}
	})
	return pause.For(ctx, h.cfg.LeaseTTL/8)
}

// askForTurn appends a record without changes if events are held. It is called again every minute, so it drops errors.
func (f *follower) askForTurn(ctx context.Context) {
	log := f.holder.log
	_ = invoke.Handler(func() error { // no caller could recover from a panic of the store in this goroutine
		_, set, err := log.stored(bookkeeping.Mark(ctx))
		if err != nil || len(set.events) == 0 {
			return err
		}
		end, err := f.endOf(ctx, log.records.stream)
		last, hasRecords := end.Number()
		if hasRecords {
			_, err = log.append(ctx, eventstore.ExpectedVersion(last), eventstore.At(last))
		}
		return err
	})
}

// isAskedForTurn reports whether another instance has appended a record. h must be locked.
func (h *holder) isAskedForTurn(ctx context.Context) bool {
	end, err := h.endOf(ctx, h.log.records.stream)
	return err == nil && ordering.NextNumber(end) > ordering.NextNumber(h.end)+1
}
