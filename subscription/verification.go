package subscription

import (
	"context"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/fingerprint"
)

// A subscription never continues in another history, but ends with eventstore.ErrHistoryChanged. history.go checks the
// fingerprint, and this file has what that check cannot see:
//
//   - After a reconnect, the events that were only skipped are read once more (mustRewind, needsExtension).
//   - A projection that was reset writes its stream again (needsEpochCheck).
//   - The leader lacks the fingerprint (isLeaderMissingFingerprint), or without one the checkpoint (checkPastEnd).

// mustRewind reports whether the subscription must move back from checkpoint to the verifier after a reconnect. No
// fingerprint vouches for the range between them, so a restored server may have new events there.
func (s *Subscription) mustRewind(checkpoint eventstore.Checkpoint) bool {
	return ordering.Before(s.verifier.Checkpoint, checkpoint)
}

// extendEvery limits how much of the log a subscription with a filter reads again after a reconnect.
const extendEvery = 10 * time.Second

// needsExtension reports whether it is time to move the verifier over the events that the server has left out. A caller
// that has passed its own verifier does that itself.
func (s *Subscription) needsExtension() bool {
	hasSkipped := s.ownsVerifier && s.mustRewind(s.progress.checkpoint)
	return hasSkipped && s.state != subscribing && time.Since(s.extendedAt) >= extendEvery
}

// extendVerifier moves the verifier to the checkpoint. If that fails, the next attempt comes after extendEvery.
func (s *Subscription) extendVerifier(ctx context.Context) error {
	s.extendedAt = time.Now()
	s.verifier.Extend(ctx, s.progress.checkpoint)
	return nil
}

// needsEpochCheck reports whether the next event in the queue may be the first one that a projection has written after
// a reset. A projection stamps its events with an epoch, which is a number that each reset changes.
func (s *Subscription) needsEpochCheck() bool {
	if s.queue.len() == 0 {
		return false
	}

	next := s.queue.first()
	return history.MayStartOver(&s.verifier.Fingerprint, next) && !s.progress.hasPassed(next)
}

// isLeaderMissingFingerprint reports whether the stream ends before the fingerprint although the node is the leader.
// Any other node may lag for any time, so there the fingerprint is checked only when the stream has passed the
// checkpoint.
func (s *Subscription) isLeaderMissingFingerprint() bool {
	return s.isFingerprintUnreached() && s.needsLeader()
}

func (s *Subscription) needsLeader() bool {
	return private.Session(s.client, s.cfg.CallOptions...).NeedsLeader()
}

// awaitFingerprint pauses and then checks the fingerprint again. It fails once the leader has lacked the fingerprint
// for fingerprint.LagTimeout.
func (s *Subscription) awaitFingerprint(ctx context.Context) error {
	if err := pause.For(ctx, fingerprint.LagPause); err != nil {
		return err
	}
	if err := s.verifyFingerprint(ctx); err != nil {
		return err
	}

	if s.verifier.Reconnected() { // the next leader gets the whole time again
		return s.enterSubscribing(eventstore.ErrConnectionLost)
	}
	if s.isFingerprintUnreached() && time.Since(s.catchUp.confirmedAt) >= fingerprint.LagTimeout {
		return fmt.Errorf("%w: %w: the server no longer has the event %v",
			eventstore.ErrHistoryChanged, ErrBeyondEnd, s.verifier.Fingerprint.At)
	}
	return nil
}

// checkPastEnd reports NoticeBeyond if the checkpoint is past the end of the stream. Without a fingerprint, that is the
// only sign of a restore, so the catch-up does not start until the leader has reached the checkpoint.
func (s *Subscription) checkPastEnd(ctx context.Context) error {
	checkpoint := s.progress.checkpoint
	end := s.catchUp.confirmedEnd

	isPastEnd, err := s.verifier.IsBeyond(ctx, checkpoint, end)
	if err != nil {
		return err
	}
	if s.notices.recordPastEnd(isPastEnd) {
		s.notify(NoticeBeyond, beyondEnd(checkpoint, end))
	}

	isUnverified := s.ownsVerifier && s.verifier.Fingerprint.IsZero()
	if isPastEnd && isUnverified && s.needsLeader() {
		return s.awaitCheckpoint(ctx)
	}
	s.catchUp.isPastEndChecked = true
	return nil
}

// awaitCheckpoint asks the leader where the stream ends, because any node confirms a subscription. If that is before
// the checkpoint, it pauses, and fails once that has lasted for fingerprint.LagTimeout.
func (s *Subscription) awaitCheckpoint(ctx context.Context) error {
	checkpoint := s.progress.checkpoint
	end, err := s.verifier.End(ctx, checkpoint)

	switch {
	case err != nil || s.verifier.Reconnected(): // the next leader gets the whole time again
		return err
	case !ordering.Before(end, checkpoint):
		s.catchUp.isPastEndChecked = true
		return nil
	case time.Since(s.catchUp.confirmedAt) < fingerprint.LagTimeout:
		return pause.For(ctx, fingerprint.LagPause)
	}
	return fmt.Errorf("%w: %w; if the database was restored or replaced, correct what you have built from its events, "+
		"and subscribe from an earlier checkpoint; to wait for an event that does not exist yet, use At",
		eventstore.ErrHistoryChanged, beyondEnd(checkpoint, s.catchUp.confirmedEnd))
}

func beyondEnd(checkpoint, end eventstore.Checkpoint) error {
	return fmt.Errorf("%w: the checkpoint is %q, but the stream ends at %q", ErrBeyondEnd, checkpoint, end)
}
