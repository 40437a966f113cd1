package runner

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener/internal/ending"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// This file has the reasons for which a session gives its lease to a standby. Each calls giveWay, and package lease
// does the rest. A standby that takes over and cannot subscribe gives way too; see afterError.

// progressCheckInterval is roughly how often we look at the checkpoint. An instance that is failing at the same one in
// two checks in a row lets a standby take the lease.
const progressCheckInterval = 28 * time.Second

// healthCheckInterval is how often we check whether we are overloaded or disconnected and should let a standby run.
const healthCheckInterval = 5 * time.Second

// disconnectedLeaseTerm is how long we keep the lease while we cannot reach the event store. We then release it, so
// that a standby can try. If none takes it, we take it back for another term.
const disconnectedLeaseTerm = 2 * time.Minute

// giveWay ends the session as a pause does, and has the lease released. Call it only if s.sharesLease is true. Any
// goroutine may call it.
func (s *session) giveWay() { s.interrupt(ending.End{Next: ending.GiveWay}) }

// mayGiveWay reports whether a call of giveWay still counts when the session has ended. A listener that was paused
// meanwhile keeps its lease, as we promise. A partition is also paused when the balancer takes it from us.
func (s *session) mayGiveWay(ctx context.Context) bool {
	isPausedByProgram := s.cfg.Partitions == 0 && s.pauses.IsPaused()
	return ctx.Err() == nil && !isPausedByProgram
}

func (r *Runner) mayHaveStandby(store settings.Store) bool {
	_, isLeased := store.(settings.Lease)
	return isLeased && !checkpoints.IsShard(r.cfg.Store) && !r.cfg.Role.IsMember()
}

// watchHealth gives way if this instance is too slow or disconnected, even before it has subscribed. It does not watch
// partitions, because package balancer moves those between instances.
func (s *session) watchHealth(ctx context.Context) {
	if !s.sharesLease || s.cfg.Partitions > 0 {
		return
	}

	startedAt := time.Now()
	for s.deliveryCtx.Err() == nil && ctx.Err() == nil {
		// If we cannot keep up, let a standby try, but not too often. There may be no standby. We would then retake the
		// lease and rerun the startup code, which puts us even further behind.
		isOverloaded := time.Since(s.leaseOfferedAt) >= timing.HandoverPeriod && s.tracker.IsUnhealthy()
		isStillDisconnected := time.Since(startedAt) >= disconnectedLeaseTerm && s.tracker.IsDisconnected()
		if isOverloaded || isStillDisconnected {
			s.leaseOfferedAt = time.Now()
			s.giveWay()
		}
		_ = pause.For(ctx, healthCheckInterval)
	}
}

// watchProgress gives way once the listener has kept failing without progress. A standby may have newer code that
// succeeds.
func (s *session) watchProgress(ctx context.Context) {
	if !s.sharesLease {
		return
	}

	var before eventstore.Checkpoint
	for wasFailing := false; ; {
		// Add jitter. Two failing instances in lockstep could keep trading the lease, and a third would never get it.
		wait := progressCheckInterval + rand.N(progressCheckInterval/7) // #nosec G404 -- it is not a secret
		if pause.For(ctx, wait) != nil {
			return
		}

		// Hand over the lease for a failing handler only if its retries are unlimited. With a limit, each new owner
		// would restart the count, and the event might never reach the limit.
		isEndless := s.problems.Has(problems.HandlerFails) && s.cfg.OnFailure.Attempts == 0
		// We are also stuck if the store fails, or if the list of held events is full (HoldsTooMany). Until that
		// list is full, other events keep flowing, so a handover would only delay them.
		isFailing := isEndless || s.problems.Has(problems.StoreFails) || s.problems.Has(problems.HoldsTooMany)
		at := s.tracker.Snapshot().At.Checkpoint
		if isFailing && wasFailing && at == before {
			s.giveWay()
			return
		}
		before, wasFailing = at, isFailing
	}
}

// grantHandover gives way if a standby has called requestHandover, and reports whether it did. The held queue must be
// locked.
func (s *session) grantHandover() bool {
	isRequested := s.sharesLease && s.heldQueue.writer.IsHandoverRequested(s.deliveryCtx)
	if isRequested {
		s.giveWay()
	}
	return isRequested
}

// requestHandover lets a standby ask for the lease if the active instance has held events.
// During a deploy, the standby may have newer code that can handle them.
//
// Errors are ignored, because the standby asks again about every minute, until it has held the lease once.
func (r *Runner) requestHandover(ctx context.Context) {
	ctx = bookkeeping.Mark(ctx)
	_ = invoke.Handler(func() error { // recover from a panic in the store, as this goroutine has no caller to do it
		own, err := r.stateStore.LoadOwn(ctx, r.cfg, r.cfg.Store)
		isUnsplit := r.cfg.IsPartition() && !own.Layout.IsSplit()
		if err != nil || isUnsplit {
			return err
		}
		return r.heldLog.RequestHandover(ctx, own.Held)
	})
}
