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

// pastEndError means that the saved checkpoint is past the end of the stream. A configured starting point past the end
// is not an error: the listener just waits for the stream to get there.
type pastEndError struct {
	checkpoint  eventstore.Checkpoint
	wasCaughtUp bool // the subscription had caught up before this error, so the problem is a new one
}

func (pastEndError) Error() string { return subscription.ErrBeyondEnd.Error() }

// pastEndWatch records when we first found the checkpoint past the end of the stream. It is zero while all is well.
type pastEndWatch struct{ since time.Time }

// recheckPastEnd decides whether to resubscribe when our checkpoint is past the end of the stream. The cause may just
// be a lagging replica, so we normally wait briefly and return true. If the problem lasts for Settings.LagLimit, we
// give up with an error. Errors other than a pastEndError are returned unchanged.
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

// checkStored verifies that it is safe to resume from a saved position. The server may have been restored from a backup
// since we saved it. The error is eventstore.ErrHistoryChanged if the event at that position is no longer the same, or
// a *BeyondEndError if the stream ends before it.
func (r *Runner) checkStored(ctx context.Context, stream, name string, p history.Point) error {
	checkResult, err := r.cfg.History(stream).Check(ctx, p.Fingerprint)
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
