package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/erasure"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/app/subscribe"
	"github.com/goeventstore/eventstore/listener/internal/cursor"
	"github.com/goeventstore/eventstore/listener/internal/ending"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
	"github.com/goeventstore/eventstore/subscription"
)

// This file has what a session does before its first event.

// load reads where to resume: the checkpoint, and the held events. It fails if we are a partition that no longer
// exists, or if our filter does not fit the checkpoint. If the partitions have taken over, it only returns the state.
func (s *session) load(ctx context.Context) (states.Own, error) {
	own, err := s.loadOwn()
	err = cmp.Or(err, own.Unfit)
	if err == nil && own.NeedsRaise() {
		own, err = s.raiseEpoch(&own)
	}
	if err != nil {
		// Make the error retryable if the store has worked before. A store that has never worked is probably
		// misconfigured, so we fail fast. Each of the three conditions below takes an earlier successful store call.
		_, isLeased := s.store.(settings.Lease)
		if isLeased || s.hasFollowed() || s.cfg.Partitions > 0 {
			err = errkind.FromStore(err)
		}
		return own, err
	}

	switch {
	case own.Layout.IsSplit() && !s.cfg.IsPartition():
		return own, nil
	case !own.Layout.IsSplit() && s.cfg.IsPartition(): // a reset has removed all partitions, including ours
		return own, errkind.ErrCheckpointMoved
	case own.Missing != nil:
		s.logNoCheckpoint(ctx, own.At.Checkpoint, own.Missing)
	}
	s.stateStore.Admit()

	err = s.heldQueue.load(s.deliveryCtx, own.Held)
	if err != nil {
		return own, errkind.FromStore(err)
	}

	s.layout = own.Expected().Layout
	s.where = own.Where
	s.cursor = cursor.New(own.At, cursor.Schedule{Events: s.sink.batching().saveEvery, Pause: s.cfg.SavePause()}, s.write)
	s.saved = &lastSaved{cfg: s.cfg, layout: s.layout, store: s.store, heldQueue: s.heldQueue}
	if own.Missing == nil && !own.At.Checkpoint.IsEnd() { // prepare replaces End with a position
		s.saved.set(own.At.Checkpoint)
	}
	return own, nil
}

// loadOwn reads this runner's state from the store. The read is tracked, so that it is reported if it hangs.
func (s *session) loadOwn() (states.Own, error) {
	s.sinks.storeCalls.Begin()
	defer s.sinks.storeCalls.End()

	own, err := s.stateStore.LoadOwn(s.deliveryCtx, s.cfg, s.store)
	if err != nil {
		return own, err
	}
	return own, s.cfg.CheckStore()
}

// logNoCheckpoint logs that the store has no checkpoint, and where we start instead. It includes the store's error,
// which says where the store looked and so can reveal a wrong configuration.
func (s *session) logNoCheckpoint(ctx context.Context, from eventstore.Checkpoint, err error) {
	// Do not log again if we resubscribe before getting past the starting position, for example after a pause.
	if s.hasFollowed() && s.tracker.Snapshot().At.Checkpoint == from {
		return
	}
	level := slog.LevelInfo
	if s.hasFollowed() {
		level = slog.LevelWarn // we had a checkpoint, and it is gone
	}
	s.cfg.Logger.LogAttrs(ctx, level, "a listener is starting without a checkpoint", slog.String("listener", s.cfg.Name),
		slog.String("from", from.String()), slog.Any("err", err))
}

// subscribe opens the subscription at our checkpoint.
func (s *session) subscribe(ctx context.Context, own *states.Own) error {
	loaded := own.At
	verifier := &history.Verifier{Point: loaded}
	connection := private.Session(s.cfg.Client).Connection()
	s.onNotice = func(n subscription.Notice) { s.reportNotice(ctx, n) }

	passes, err := s.passesUpTo(own)
	if err != nil {
		return err
	}
	opts := subscribe.Options{Verifier: verifier, PassBefore: passes, SharedPages: cmp.Or(s.host.Pages, s.cfg.Pages)}

	sub, err := s.cfg.Subscribe(s.deliveryCtx, subscription.Config{
		Stream:         s.cfg.Stream,
		Where:          s.cfg.Where,
		AllowTruncated: s.cfg.AllowTruncated,
		PageSize:       s.cfg.PageSize,
		CallOptions:    s.cfg.CallOptions,
		OnNotice:       s.watchNotices(),
	}, opts)
	if err != nil {
		return err
	}

	erasure.Announce() // the checkpoint may be past an erasure that another instance has handled
	s.retryPolicy.Reset()
	s.problems.Clear(problems.StreamFails)
	s.problems.Clear(problems.StoreFails)
	s.problems.Clear(problems.ConfigDiffers)

	s.cursor.MoveTo(verifier.Point)
	if loaded.Checkpoint.IsEnd() {
		s.cursor.MoveTo(verifier.Identify(s.deliveryCtx))
	}
	s.reader = reader{cfg: s.cfg, sub: sub, passedAt: time.Now(), searchedTo: s.position()}

	published := s.cursor.Point()
	// When we start at the end of the stream, do not publish the exact position until it is saved. Users take it as a
	// promise that we will handle all later events. A crash before the save would break that promise, because we would
	// restart at a newer end.
	if loaded.Checkpoint.IsEnd() {
		published = loaded
	}
	s.tracker.RecordSubscribed(sub, published, loaded.Fingerprint, connection)
	return nil
}

// watchNotices returns the callback of the subscription. It ends the session if the checkpoint does not fit the
// server's events, as after a restore from a backup, and passes each notice on to the loop.
func (s *session) watchNotices() func(subscription.Notice) {
	hasCaughtUp := false
	return func(n subscription.Notice) {
		wasTooSlow := errors.Is(n.Err, eventstore.ErrOverflow) || errors.Is(n.Err, errkind.ErrSlow)
		switch {
		case n.Kind == subscription.NoticeBeyond && errors.Is(n.Err, eventstore.ErrHistoryChanged):
			s.interrupt(ending.With(errkind.Changed(n.Err, s.cfg.Name)))
		case n.Kind == subscription.NoticeBeyond && n.Checkpoint != s.cfg.From:
			s.pastEnd = pastEnd{checkpoint: n.Checkpoint, wasCaughtUp: hasCaughtUp}
			s.interrupt(ending.End{Next: ending.Recheck})
		case n.Kind == subscription.NoticeCaughtUp:
			hasCaughtUp = true
		case n.Kind == subscription.NoticeFellBehind && !wasTooSlow:
			// Start measuring the lag from now, because we were up to date until this interruption. Otherwise, on a
			// quiet stream, the whole time since the last event would count as lag.
			s.tracker.RecordNoBacklog()
		case n.Kind == subscription.NoticeNoStream && n.Err != nil:
			s.problems.RecordEmptyStream(n.Err)
			s.tracker.SetError(n.Err)
		}
		s.onNotice(n)
	}
}

func (s *session) unsubscribe() {
	s.tracker.RecordUnsubscribed()
	_ = s.reader.sub.Close()
}

// prepare stores what must be durable before we handle any event, such as the starting position of a new listener.
func (s *session) prepare(ctx context.Context, own *states.Own) error {
	if own.Missing != nil || own.At.Checkpoint.IsEnd() {
		err := s.untilStoreWorks(ctx, s.deliveryCtx, func() error { return s.sink.begin(ctx, own, s.cursor.Point()) })
		if err != nil {
			return err
		}
		s.tracker.MoveTo(s.cursor.Point())
	}

	// Cancel the pending retries of skipped events that we are about to receive again. This must happen before we
	// handle them. Otherwise a crash could leave a handled event listed for retry, and it would be applied twice.
	return s.untilStoreWorks(ctx, s.deliveryCtx, func() error { return s.invalidateFailures(s.deliveryCtx) })
}

// invalidateFailures finds skipped events that the subscription will deliver again, and marks their entries in the
// failure stream as invalid. Otherwise ReplayFailed would handle these events a second time.
func (s *session) invalidateFailures(ctx context.Context) error {
	if s.cfg.OnFailure.Stream == "" || checkpoints.IsShard(s.cfg.Store) {
		return nil
	}

	ahead, err := s.failures.FindAhead(ctx, s.position())
	var previous string
	if err == nil && ahead.End > 0 {
		// Lock the stored checkpoint while the callback runs. We use skipTo only for that lock, so we pass the position
		// that we are already at. A sink without transactions takes no lock, and calls back with our own position.
		_, err = s.sink.skipTo(ctx, s.expected(), s.cursor.Point(), func(ctx context.Context, at eventstore.Checkpoint) (err error) {
			// Cancel the retries of skipped events after the checkpoint, because we will receive those events again.
			// Use the stored checkpoint, as ours may be stale. Otherwise we could cancel the retry of an event that
			// another process has just skipped, and nobody would ever handle it.
			previous, err = s.failures.Invalidate(ctx, ahead.End, at)
			return err
		})
	}

	if err == nil && ahead.Count > 0 {
		s.cfg.Logger.WarnContext(ctx, "a listener makes failure records void, because it starts before their events",
			slog.String("listener", s.cfg.Name), slog.Int("records", ahead.Count), slog.String("stream", s.failures.Stream()),
			slog.String("advice", "this is normal after a rebuild or a crash; if another read model has the same Config.Name, rename "+
				"this one, and set voidFailures in the metadata of the stream back to "+previous))
	}

	switch {
	case err == nil || stopError(ctx, err) != nil || errors.Is(err, eventstore.ErrClosed):
		return err
	// Just warn of a permanent error, such as denied access. We do not need the failure records until an event fails.
	case errkind.IsPermanent(err):
		s.cfg.Logger.WarnContext(ctx, "a listener cannot check its failure records",
			slog.String("listener", s.cfg.Name), slog.Any("err", err))
		return nil
	}
	return errkind.StoreError(fmt.Errorf("check the records in %q: %w", s.failures.Stream(), err))
}
