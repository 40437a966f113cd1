package runner

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// This file decides what it means for a listener that its subscription has ended at removed events.

// confirmGap returns the error with which a session ends whose loop has returned err. A gap ends the listener only if
// it follows the stored checkpoint, because another instance may have handled those events while we were cut off.
func (s *session) confirmGap(ctx context.Context, err error) error {
	if errkind.Of(err) != errkind.Plain { // the error of a handler can wrap a gap too
		return err
	}
	gap := history.GapIn(err)
	if gap == nil {
		return err
	}

	var own states.Own
	err = s.untilStoreWorks(ctx, s.deliveryCtx, func() (err error) {
		err = s.cursor.Save(s.deliveryCtx)
		if err != nil {
			return err
		}
		own, err = s.loadOwn()
		if err != nil {
			return errkind.FromStore(err)
		}
		return nil
	})

	switch {
	case s.deliveryCtx.Err() != nil:
		return s.deliveryCtx.Err()
	case err != nil:
		return err
	case history.GapBefore(own.At.Checkpoint, gap.Last+1) == nil:
		return fmt.Errorf("%w: it is %q now", errkind.ErrCheckpointMoved, own.At.Checkpoint)
	}
	return errkind.Truncated(gap)
}

// passesUpTo returns the number below which removed events are no sign of a loss.
//
// A checkpoint whose ID names no filter can lie before events that Where had excluded, even after a clean stop. So any
// event that exists by now may be one of those.
func (s *session) passesUpTo(own *states.Own) (int64, error) {
	if !own.LacksWhere || s.cfg.Filter == nil || !s.cfg.EndsAtGaps() {
		return 0, nil
	}

	end, err := s.cfg.History(s.cfg.Stream).End(s.deliveryCtx, own.At.Checkpoint)
	return ordering.NextNumber(end), err
}
