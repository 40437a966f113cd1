package listener

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/subscription"
)

// followWithRestarts follows the stream from the checkpoint in the store. It starts again from the stored checkpoint
// after each pause, and when another process has moved the checkpoint back.
func (l *Listener) followWithRestarts(ctx context.Context, store Store) error {
	to, err := l.makeSink(l.cfg.Name, store)
	if err != nil {
		return err
	}
	if l.cfg.OnInit != nil {
		err := l.untilStoreWorks(ctx, ctx, func() error {
			return l.calls.do(func() error { return l.cfg.OnInit(ctx) })
		})
		switch {
		case isStoreError(err): // ctx has ended while OnInit was waiting for the database
			return nil
		case err != nil:
			return unlessEnded(ctx, fmt.Errorf("OnInit: %w", err))
		}
	}
	waits := pause.Endless(l.cfg.Backoff())
	var pastEndSince time.Time
	for {
		deliveryCtx, err := l.waitUntilResumed(ctx)
		if err != nil {
			return nil //nolint:nilerr // Run returns nil when ctx has ended
		}
		began := time.Now()
		err, saveErr := l.followOnce(ctx, deliveryCtx, store, to)
		if l.endDelivery(ctx, err, saveErr) {
			if saveErr != nil {
				l.report(saveFails, saveErr)
			}
			continue
		}
		again, err := l.recheckPastEnd(ctx, errors.Join(err, saveErr), &pastEndSince)
		if again {
			continue
		}
		if ctx.Err() != nil || !l.followsAgain(err) {
			return err
		}
		l.update(func(s *Status) { s.LastError = err })
		if time.Since(began) > stableAfter {
			waits = pause.Endless(l.cfg.Backoff())
		}
		if err := pause.For(ctx, waits.NextBackOff()); err != nil {
			return unlessEnded(ctx, err)
		}
	}
}

// stableAfter is how long the listener must follow the stream before it begins with the shortest wait again.
const stableAfter = 10 * time.Second

// followsAgain reports whether the listener follows the stream again after followOnce has returned this error.
func (l *Listener) followsAgain(err error) bool {
	switch {
	case errors.Is(err, errCheckpointMoved):
		return true
	case errors.Is(err, errNoLease), isFinal(err), errors.Is(err, eventstore.ErrHistoryChanged):
		return false
	case isStoreError(err):
		l.report(storeFails, err)
		return true
	case l.hasFollowed && (mayPass(err) || l.trouble.MayPass(err)):
		l.report(streamFails, err)
		return true
	}
	return false
}

// followOnce follows the stream from the checkpoint in the store until deliveryCtx ends. ctx is the context of the
// handler; when it ends, deliveryCtx ends too. followOnce returns the error that ended it, and the error of saving
// the checkpoint at the end.
func (l *Listener) followOnce(ctx, deliveryCtx context.Context, store Store, to sink) (runErr, saveErr error) {
	from, err := l.loadPoint(deliveryCtx, store, l.cfg.Name)
	fresh := errors.Is(err, ErrNoCheckpoint)
	switch {
	case fresh:
		from.Checkpoint = l.cfg.From
		l.noteNoCheckpoint(ctx, err)
	case err != nil:
		err = fmt.Errorf("load the checkpoint: %w", err)
		if _, isLeased := store.(Lease); isLeased || l.hasFollowed {
			err = wrapStoreError(err)
		}
		return unlessEnded(deliveryCtx, err), nil
	}
	deliveryCtx, end := context.WithCancelCause(deliveryCtx)
	defer end(nil)
	r := run{Listener: l, sink: to, deliveryCtx: deliveryCtx, waitCtx: deliveryCtx, cancelWait: func() {}, savedAt: time.Now()}
	r.onNotice = func(n subscription.Notice) { r.receiveNotice(ctx, n) }
	caughtUp := false
	trail, began := &history.Trail{Point: from}, origin{from.Mark, l.client.Transport().Connection()}
	r.sub, err = l.open(deliveryCtx, trail, subscription.Config{
		Stream: l.cfg.Stream, Where: l.cfg.Where, PageSize: l.cfg.PageSize, CallOptions: l.cfg.CallOptions,
		OnNotice: func(n subscription.Notice) {
			switch {
			case errors.Is(n.Err, eventstore.ErrHistoryChanged) && n.Kind == subscription.NoticeBeyond:
				end(n.Err)
			case n.Kind == subscription.NoticeBeyond && n.Checkpoint != l.cfg.From:
				end(pastEndError{n.Checkpoint, caughtUp})
			case n.Kind == subscription.NoticeCaughtUp:
				caughtUp = true
			case n.Kind == subscription.NoticeFellBehind && !errors.Is(n.Err, eventstore.ErrOverflow) && !errors.Is(n.Err, ErrSlow):
				l.noteNoBacklog() // the last event can be much older than the loss of the connection
			case n.Kind == subscription.NoticeNoStream && n.Err != nil:
				l.noteEmptyStream(n.Err)
			}
			r.onNotice(n)
		},
	})
	if err != nil {
		return unlessEnded(deliveryCtx, err), nil
	}
	defer func() { _ = r.sub.Close() }()
	l.hasFollowed = true
	l.trouble.Over()
	l.solved(streamFails)
	l.solved(storeFails)
	if r.point = trail.Point; from.Checkpoint.IsEnd() {
		r.point = trail.Identify(deliveryCtx)
	}
	l.recent.forgetFrom(r.point.Checkpoint)
	l.update(func(s *Status) {
		s.State, l.origin, l.hasCheckpoint, l.hasSubscribed = StateFollowing, began, true, true
		r.showPoint()
		l.useSource(r.sub)
	})
	defer l.update(func(*Status) { l.useSource(nil) })
	watching, stopWatching := context.WithCancel(context.WithoutCancel(ctx)) // a handler can also hang when the run ends
	var watcher sync.WaitGroup
	watcher.Go(func() { l.watchCalls(watching, &l.calls, handlerHangs, errHangs) })
	watcher.Go(func() { l.watchCalls(watching, &l.saves, saveHangs, errSaveHangs) })
	watcher.Go(func() { l.watchEnd(watching) })
	defer func() { stopWatching(); watcher.Wait() }()
	if fresh {
		err := l.untilStoreWorks(ctx, deliveryCtx, func() error { return to.begin(ctx, from.Checkpoint, r.point) })
		if err != nil {
			return unlessEnded(deliveryCtx, err), nil
		}
	}
	if l.cfg.Parallel > 1 {
		err = newParallel(&r).loop(ctx)
	} else {
		err = r.loop(ctx)
	}
	if errors.Is(err, errNoLease) || errors.Is(context.Cause(ctx), errNoLease) {
		return unlessEnded(deliveryCtx, err), nil // this instance must not save any more
	}
	// The checkpoint must be saved although ctx has ended, but the save needs a time limit.
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastSave)
	defer cancel()
	saveErr = r.saveAtTheEnd(last)
	if err = unlessEnded(deliveryCtx, err); err != nil && errors.Is(saveErr, errNoLease) {
		saveErr = nil // another instance has the lease and continues; Run must return err
	}
	switch cause := context.Cause(deliveryCtx); {
	case errors.As(cause, new(pastEndError)):
		err = cause
	case errors.Is(cause, eventstore.ErrHistoryChanged) && !errors.Is(context.Cause(ctx), cause): // not from the caller of Run
		err = changedError(cause, l.cfg.Name)
	case errors.Is(err, eventstore.ErrHistoryChanged) && !errors.As(err, new(*HandlerError)):
		err = changedError(err, l.cfg.Name)
	}
	return err, saveErr
}

// open subscribes to the stream at the point of the trail.
func (l *Listener) open(ctx context.Context, trail *history.Trail, cfg subscription.Config) (source, error) {
	if l.cfg.Fanout != nil {
		return openShared(ctx, l.client, trail, cfg, l.cfg.Fanout)
	}
	return openOwn(ctx, l.client, trail, cfg)
}

// noteNoCheckpoint logs that the listener begins at Config.From. The error of the store says where it has looked, so
// that people notice a wrong folder. It is not logged again after a pause if no event was handled in between. It is a
// warning if this run has had a checkpoint.
func (l *Listener) noteNoCheckpoint(ctx context.Context, err error) {
	l.mu.Lock()
	at := l.status.Checkpoint
	l.mu.Unlock()
	if l.hasFollowed && at == l.cfg.From {
		return
	}
	level := slog.LevelInfo
	if l.hasFollowed {
		level = slog.LevelWarn
	}
	l.cfg.Logger.LogAttrs(ctx, level, "a listener is starting without a checkpoint", slog.String("listener", l.cfg.Name),
		slog.String("from", l.cfg.From.String()), slog.Any("err", err))
}
