package subscription

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// This file decides when the subscription asks package history about its checkpoint. Recv delivers no event while the
// verdict of the trail is Unknown.

// useTrail sets the trail. t is nil if the caller of Open has none.
func (s *Subscription) useTrail(t *history.Trail) {
	if s.trail, s.rewinds = t, t != nil; t == nil {
		s.trail = &history.Trail{Point: history.Point{Checkpoint: s.from}}
	}
	s.trail.Stream = history.Stream{Client: s.client, Name: s.cfg.Stream, Options: s.cfg.CallOptions}
}

// resumeTrail is called after each confirmation. The caller holds mu.
func (s *Subscription) resumeTrail() {
	t := s.trail
	switch isNew := t.Resume(); {
	case ordering.Before(s.from, t.Checkpoint) && t.Mark.IsZero(): // both come only from confirmations
		t.Checkpoint = s.from
	case ordering.Before(s.from, t.Checkpoint), isNew && s.hasGap():
		s.from, s.provisional = t.Checkpoint, false
	}
}

// hasGap reports whether the subscription must move back to the point of its trail on a new connection.
func (s *Subscription) hasGap() bool { return s.rewinds && ordering.Before(s.trail.Checkpoint, s.from) }

// doubtIfUnreached is called when the stream has passed the checkpoint. A mark that it had not reached can be checked now.
func (s *Subscription) doubtIfUnreached() {
	if s.trail.Verdict() == history.Unreached {
		s.trail.Doubt()
	}
}

// checkHistory reports NoticeBeyond if the history has changed.
func (s *Subscription) checkHistory(ctx context.Context) error {
	ctx, cancel, err := s.makeCancelable(ctx)
	if err != nil {
		return err
	}
	defer cancel()
	if err = s.trail.Verify(ctx); !errors.Is(err, eventstore.ErrHistoryChanged) {
		return err
	}
	if s.reported != s.trail.Mark {
		s.reported = s.trail.Mark
		s.client.Logger().WarnContext(ctx, "the history before a subscription's checkpoint has changed", slog.Any("err", err))
		s.notify(NoticeBeyond, err)
	}
	if s.rewinds {
		return err
	}
	return ctx.Err() // OnNotice may have ended it, to get no further event
}

// checkPage is called with the result of reading a page. The client repeats a read on a new connection, so the page may
// be one of another history.
func (s *Subscription) checkPage(ctx context.Context, err error) error {
	isRefused := s.all && errors.As(err, new(*eventstore.ServerError))
	isChanged := errors.Is(err, eventstore.ErrHistoryChanged)
	if isChanged { // the checkpoint can be another one than the reader's, so the trail decides
		s.trail.Doubt()
	}
	if !s.trail.IsCut() && !isChanged {
		if len(s.events) > 0 {
			s.doubtIfUnreached()
		}
		if isRefused {
			return s.checkPosition(ctx, err)
		}
		return err
	}
	// The events are kept if possible. A page that is too large ends the connection too, and might do so again.
	if s.hasGap() {
		s.events = nil
	}
	if s.rewinds {
		s.pageEnd = eventstore.Start
	}
	if len(s.events) > 0 {
		s.trail.Doubt()
	}
	_ = s.exchange.Close()
	if ended := s.resubscribe(eventstore.ErrConnectionLost); ended != nil || isRefused || isChanged {
		return ended
	}
	return err
}

// checkPosition returns eventstore.ErrHistoryChanged if the server has refused a read because of its position. No retry can
// solve that. Otherwise it returns the refusal.
func (s *Subscription) checkPosition(ctx context.Context, refusal error) error {
	ctx, cancel, err := s.makeCancelable(ctx)
	if err != nil {
		return err
	}
	defer cancel()
	if err := s.trail.CheckPosition(ctx, s.from); err != nil {
		return err
	}
	return cmp.Or(ctx.Err(), refusal)
}

// checkPastEnd reports NoticeBeyond when the checkpoint is after the end of the stream. It is called before the first
// page is read.
func (s *Subscription) checkPastEnd(ctx context.Context) error {
	pastEnd, err := s.trail.IsBeyond(ctx, s.from, s.confirmed)
	if err != nil {
		return err
	}
	s.pastEndChecked = true
	if pastEnd && !s.pastEnd {
		s.notify(NoticeBeyond, fmt.Errorf("%w: the checkpoint is %q, but the stream ends at %q", ErrBeyondEnd, s.from, s.confirmed))
	}
	s.pastEnd = pastEnd
	return nil
}
