package runner

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// This file decides what it means for a listener that its subscription has ended at removed events.

// gapError is the error of our own subscription at removed events. A handler's error can wrap a gap too.
type gapError struct{ *history.Gap }

// confirmGap returns the error with which a run ends whose loop has returned err. A gap ends the listener only if it
// follows the stored checkpoint, because another instance may have handled those events while we were cut off.
func (r *run) confirmGap(ctx context.Context, store settings.Store, err error) error {
	var gap gapError
	if !errors.As(err, &gap) {
		return err
	}

	var own states.Own
	err = r.untilStoreWorks(ctx, r.deliveryCtx, func() (err error) {
		err = r.save(r.deliveryCtx)
		if err != nil {
			return err
		}
		own, err = r.loadOwn(r.deliveryCtx, store)
		if err != nil {
			return errkind.FromStore(err)
		}
		return nil
	})

	switch {
	case r.deliveryCtx.Err() != nil:
		return r.deliveryCtx.Err()
	case err != nil:
		return err
	case history.GapBefore(own.At.Checkpoint, gap.Last+1) == nil:
		return fmt.Errorf("%w: it is %q now", errkind.ErrCheckpointMoved, own.At.Checkpoint)
	}
	return errkind.Truncated(gap.Gap)
}

// passesUpTo returns the number below which removed events are no sign of a loss.
//
// A checkpoint whose ID names no filter can lie before events that Where had excluded, even after a clean stop. So any
// event that exists by now may be one of those.
func (r *run) passesUpTo(own *states.Own) (int64, error) {
	if !own.LacksWhere || r.cfg.Filter == nil || !r.cfg.EndsAtGaps() {
		return 0, nil
	}

	end, err := r.cfg.History(r.cfg.Stream).End(r.deliveryCtx, own.At.Checkpoint)
	return ordering.NextNumber(end), err
}
