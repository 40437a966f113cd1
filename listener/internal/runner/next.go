package runner

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/ending"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// This file owns the question what follows a session.

// decide ends the delivery, and returns what happens next. end says why the session has stopped, and saveErr is the
// error of its last save.
func (s *session) decide(ctx context.Context, end ending.End, saveErr error) ending.End {
	if end.Next == ending.GiveWay && !s.mayGiveWay(ctx) {
		end = ending.End{}
	}
	if end.Err != nil && errkind.Of(saveErr) == errkind.NoLease {
		saveErr = nil // the new owner of the lease takes over, so report only why we have stopped
	}

	isLeaseLost := errkind.Of(saveErr) == errkind.NoLease
	wasPaused := end.IsClean() && ctx.Err() == nil && !isLeaseLost
	s.pauses.EndDelivery(wasPaused, saveErr)
	if !wasPaused && end.Next != ending.Recheck {
		s.pastEndSince = time.Time{}
	}

	switch {
	case isLeaseLost:
		return ending.With(saveErr)
	case wasPaused:
		if saveErr != nil {
			s.problems.Report(problems.SaveFails, saveErr)
		}
		return ending.End{Next: ending.Resume}
	case end.Next == ending.Recheck:
		return s.afterPastEnd(ctx)
	case end.Next != ending.Stop:
		return end
	case ctx.Err() != nil && errkind.Of(end.Err) == errkind.Moved:
		return ending.With(saveErr) // a moved checkpoint only asks for a new load, which the next start does anyway
	}
	return s.afterError(ctx, errkind.Join(end.Err, saveErr))
}

// afterError returns what follows a session that has failed, or that was stopped. If that is another try, it shows the
// error in the status.
func (r *Runner) afterError(ctx context.Context, err error) ending.End {
	if ctx.Err() != nil || !r.isWorthRetrying(err) {
		return ending.With(err)
	}

	kind := errkind.Of(err)
	switch kind {
	case errkind.Moved:
		r.cfg.Logger.WarnContext(ctx, "a listener continues at the stored checkpoint",
			slog.String("listener", r.cfg.Name), slog.Any("err", err))
	case errkind.Outage:
		r.problems.Report(problems.StoreFails, err)
	case errkind.Handler:
		r.problems.Report(problems.HandlerFails, err)
	default:
		r.problems.Report(problems.StreamFails, err)
	}
	r.tracker.SetError(err)

	switch {
	case kind == errkind.Moved: // someone may have emptied the read model for us to rebuild
		return ending.End{Next: ending.AgainSoon}
	case kind != errkind.Outage && r.isTakingOver(): // we cannot subscribe, but another standby may
		return ending.End{Next: ending.GiveWay}
	}
	return ending.End{Next: ending.Again}
}

// isWorthRetrying reports whether another session may get past an error.
func (r *Runner) isWorthRetrying(err error) bool {
	kind := errkind.Of(err)
	// We retry temporary errors only after a successful start. A standby that is taking over counts as started, because
	// it should go back to waiting rather than exit.
	hasStarted := r.hasFollowed() || r.isTakingOver()
	switch {
	case kind == errkind.Moved:
		return true
	case kind == errkind.Unusable || errkind.IsPermanent(err) || errors.Is(err, eventstore.ErrHistoryChanged):
		return false
	case kind == errkind.Outage:
		return true
	case hasStarted && errkind.IsTemporary(err):
		return true
	}
	return r.mayRecover(err)
}

// mayRecover reports whether a failure to subscribe or to get the lease is worth retrying. For example, rejected
// credentials are retried for a while. It always returns false before the first successful subscription.
func (r *Runner) mayRecover(err error) bool { return r.hasFollowed() && r.retryPolicy.ShouldRetry(err) }

// isTakingOver reports whether this instance was a standby, and has not subscribed yet.
func (r *Runner) isTakingOver() bool {
	return r.lease.HasWaited() && !r.hasFollowed() && !r.cfg.IsPartition()
}

// pastEnd describes a saved checkpoint that is past the end of the stream. A configured starting point past the end is
// no problem: the listener just waits for the stream to get there.
type pastEnd struct {
	checkpoint  eventstore.Checkpoint
	wasCaughtUp bool // the subscription had caught up before, so the problem is a new one
}

// afterPastEnd returns what follows a session that has found its checkpoint past the end of the stream. The node may
// just be lagging, so we give up only if that lasts for Settings.LagLimit.
func (s *session) afterPastEnd(ctx context.Context) ending.End {
	end, err := s.cfg.EndOf(ctx, s.cfg.Stream)
	if err != nil {
		return s.afterError(ctx, timing.UnlessCanceled(ctx, err))
	}

	order, err := s.pastEnd.checkpoint.Compare(end)
	if err == nil && order <= 0 { // the checkpoint is within the stream after all
		s.pastEndSince = time.Time{}
		return ending.End{Next: ending.Recheck}
	}

	if s.pastEndSince.IsZero() || s.pastEnd.wasCaughtUp {
		s.pastEndSince = time.Now()
	}
	err = s.cfg.BeyondEndError(s.pastEnd.checkpoint, end)
	if time.Since(s.pastEndSince) >= s.cfg.LagLimit() {
		return s.afterError(ctx, err)
	}
	s.tracker.SetError(err)
	return ending.End{Next: ending.Recheck}
}
