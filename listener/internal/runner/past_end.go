package runner

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/timing"
	"github.com/goeventstore/eventstore/subscription"
)

// pastEndError stops a run whose checkpoint is past the end of the stream. Config.From is allowed to be past the end:
// then the listener waits until the stream has got there.
type pastEndError struct {
	checkpoint  eventstore.Checkpoint
	wasCaughtUp bool // we had caught up earlier, so the checkpoint was within the stream then
}

func (pastEndError) Error() string { return subscription.ErrBeyondEnd.Error() }

// pastEndWatch records since when the checkpoint has been past the end of the stream. The time is zero while the
// checkpoint is within the stream.
type pastEndWatch struct{ since time.Time }

// recheckPastEnd decides whether to subscribe again after a run has found its checkpoint past the end of the stream. If
// so, it waits briefly and returns true. A follower of a cluster may not have the latest events yet, so only a
// checkpoint that stays past the end for Settings.LagLimit is an error. An err that is no pastEndError is returned
// unchanged.
func (r *Runner) recheckPastEnd(ctx context.Context, err error, watch *pastEndWatch) (again bool, _ error) {
	var pastEnd pastEndError
	if !errors.As(err, &pastEnd) {
		watch.since = time.Time{}
		return false, err
	}

	end, err := r.cfg.EndOf(ctx, r.cfg.Stream)
	if err != nil {
		return false, timing.UnlessCanceled(ctx, err)
	}

	order, err := pastEnd.checkpoint.Compare(end)
	if err == nil && order <= 0 {
		// The checkpoint is within the stream after all. The node that we subscribed on was just lagging.
		watch.since = time.Time{}
	} else {
		if watch.since.IsZero() || pastEnd.wasCaughtUp {
			watch.since = time.Now()
		}
		err = r.cfg.BeyondEndError(pastEnd.checkpoint, end)
		if time.Since(watch.since) >= r.cfg.LagLimit() {
			return false, err
		}
		r.tracker.SetError(err)
	}

	err = pause.For(ctx, timing.FollowerPoll)
	if err != nil {
		return false, timing.UnlessCanceled(ctx, err)
	}
	return true, nil
}

// checkStored verifies that the server's history still contains the position p, which RunPatch or ReplayFailed has
// saved under the given name. If resuming at p is unsafe, it returns eventstore.ErrHistoryChanged or a *BeyondEndError.
func (r *Runner) checkStored(ctx context.Context, stream, name string, p history.Point) error {
	checkResult, err := r.cfg.History(stream).Check(ctx, p.Mark)
	switch checkResult {
	case history.Changed:
		return errkind.Changed(err, name)
	case history.Unreached:
		end, err := r.cfg.EndOf(ctx, stream)
		return cmp.Or(err, r.cfg.BeyondEndError(p.Checkpoint, end))
	default:
		return err
	}
}
