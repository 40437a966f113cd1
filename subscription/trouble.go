package subscription

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/goeventstore/eventstore/internal/app/resubscribe"
)

// retryLater waits and returns nil if the subscription is to try again after this error. Otherwise it returns the
// error.
func (s *Subscription) retryLater(ctx context.Context, err error) error {
	isStop := ctx.Err() != nil && errors.Is(err, ctx.Err())
	switch mayRetry := s.wasConfirmed || s.resumesIndex(err); {
	case err == nil, isStop, !mayRetry:
		return err
	case s.trouble.MayPass(err):
	case resubscribe.IsNoIndex(err):
		return fmt.Errorf("%w: %w", err, resubscribe.ErrIndexGone)
	default:
		return err
	}
	due, since := s.reminder.Due()
	if due {
		s.client.Logger().LogAttrs(ctx, slog.LevelWarn, "subscription failed, retrying",
			slog.String("stream", s.cfg.Stream), slog.Time("since", since), slog.Any("err", err))
	}
	if !s.retrying && s.wasConfirmed { // Open sends no notices
		s.notify(NoticeRetrying, err)
	}
	s.retrying = true
	ctx, cancel, ended := s.makeCancelable(ctx)
	if ended != nil {
		return ended
	}
	defer cancel()
	resubscribe.RenewCredentials(ctx, s.client, err, s.cfg.CallOptions...)
	return s.retries.Wait(ctx)
}

// finishBackoff waits for the rest of a backoff that the context of an earlier Recv has interrupted.
func (s *Subscription) finishBackoff(ctx context.Context) error {
	ctx, cancel, err := s.makeCancelable(ctx)
	if err != nil {
		return err
	}
	defer cancel()

	return s.retries.Finish(ctx)
}

// endTrouble is called when the server has done what it was asked for.
func (s *Subscription) endTrouble() {
	if !s.retrying {
		return
	}
	s.retrying = false
	s.trouble.Over()
	s.retries.Received()
	if since, existed := s.reminder.Over(); existed {
		s.client.Logger().Info("subscription recovered", slog.String("stream", s.cfg.Stream), slog.Time("since", since))
	}
}
