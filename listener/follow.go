package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/resubscribe"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/subscription"
)

// follower follows the stream from one checkpoint: it subscribes, starts a run, and does so again when the run ends. One
// goroutine uses it at a time.
type follower struct {
	*settings
	tracker  *tracker
	problems *problems
	pauser   *pauser
	retrier  *retrier
	sinks    *sinks
	recent   *recent
	holder   *holder
	parts    []*Listener // if it has partitions, it only splits the listener

	saves   calls               // of the checkpoint
	trouble resubscribe.Trouble // of the subscriptions and leases
}

// hasFollowed reports whether the listener has subscribed since Run began.
func (f *follower) hasFollowed() bool { return f.tracker.snapshot().hasCheckpoint }

func (f *follower) mayRecover(err error) bool { return f.hasFollowed() && f.trouble.MayPass(err) }

// followWithRestarts follows the stream from the checkpoint in the store. It starts again from the stored checkpoint
// after each pause, and when another process has moved the checkpoint back.
func (f *follower) followWithRestarts(ctx context.Context, store Store) error {
	to, err := f.sinks.open(f.checkpointName(), store, f.holder)
	if err != nil {
		return err
	}
	if f.cfg.OnInit != nil {
		err := f.retrier.untilStoreWorks(ctx, ctx, func() error {
			return f.sinks.calls.do(func() error { return f.cfg.OnInit(ctx) })
		})
		switch {
		case isStoreError(err): // ctx has ended while OnInit was waiting for the database
			return nil
		case err != nil:
			return unlessEnded(ctx, fmt.Errorf("OnInit: %w", err))
		}
	}
	waits := pause.Endless(f.cfg.Backoff())
	var pastEndSince time.Time
	for {
		deliveryCtx, err := f.pauser.waitUntilResumed(ctx)
		if err != nil {
			return nil //nolint:nilerr // Run returns nil when ctx has ended
		}
		began := time.Now()
		err, saveErr := f.followOnce(ctx, deliveryCtx, store, to)
		if f.pauser.endDelivery(ctx, err, saveErr) {
			if saveErr != nil {
				f.problems.report(saveFails, saveErr)
			}
			continue
		}
		again, err := f.recheckPastEnd(ctx, errors.Join(err, saveErr), &pastEndSince)
		if again {
			continue
		}
		if ctx.Err() != nil || !f.followsAgain(err) {
			return err
		}
		f.tracker.setError(err)
		if time.Since(began) > stableAfter {
			waits = pause.Endless(f.cfg.Backoff())
		}
		wait := waits.NextBackOff()
		if errors.Is(err, errCheckpointMoved) { // nothing is failing, and after a reset the read model is empty
			wait = min(wait, resetCheck)
		}
		if err := pause.For(ctx, wait); err != nil {
			return unlessEnded(ctx, err)
		}
	}
}

// stableAfter is how long the listener must follow the stream before it begins with the shortest wait again.
const stableAfter = 10 * time.Second

// followsAgain reports whether the listener follows the stream again after followOnce has returned this error.
func (f *follower) followsAgain(err error) bool {
	switch {
	case errors.Is(err, errCheckpointMoved):
		f.cfg.Logger.Warn("a listener continues at the stored checkpoint", slog.String("listener", f.cfg.Name), slog.Any("err", err))
		return true
	case errors.Is(err, errNoLease), errors.Is(err, errGiveWay), errors.Is(err, errBadStore), isFinal(err), errors.Is(err, eventstore.ErrHistoryChanged):
		return false
	case isStoreError(err):
		f.problems.report(storeFails, err)
		return true
	case f.hasFollowed() && mayPass(err), f.mayRecover(err):
		f.problems.report(streamFails, err)
		return true
	}
	return false
}

// followOnce follows the stream from the checkpoint in the store until deliveryCtx ends. ctx is the context of the
// handler; when it ends, deliveryCtx ends too. followOnce returns the error that ended it, and the error of saving
// the checkpoint at the end.
func (f *follower) followOnce(ctx, deliveryCtx context.Context, store Store, to sink) (runErr, saveErr error) {
	own, err := f.loadToRun(deliveryCtx, store, to)
	_, isLeased := store.(Lease)
	from, fresh, isSplit := own.Point, own.missing != nil, own.layout.partitions != 0
	switch {
	case err != nil:
		if isLeased || f.hasFollowed() || f.part != nil {
			err = wrapStoreError(err)
		}
		return unlessEnded(deliveryCtx, err), nil
	case f.part == nil && isSplit:
		return errSplit, nil
	case f.part != nil && !isSplit:
		return errCheckpointMoved, nil
	case fresh:
		f.noteNoCheckpoint(ctx, from.Checkpoint, own.missing)
	}
	f.sinks.layout = own.layout
	var note string
	from.Checkpoint, note = splitNote(from.Checkpoint)
	if err := f.holder.load(deliveryCtx, note); err != nil {
		return unlessEnded(deliveryCtx, wrapStoreError(err)), nil
	}
	if f.part != nil {
		deliveryCtx = sharedpages.With(deliveryCtx, f.part.pages) // and not the context of the handler, which may subscribe too
	}
	deliveryCtx, end := context.WithCancelCause(deliveryCtx)
	defer end(nil)
	r := run{follower: f, sink: to, deliveryCtx: deliveryCtx, waitCtx: deliveryCtx, cancelWait: func() {}, savedAt: time.Now(), passedAt: time.Now()}
	r.sharesLease = isLeased && !checkpoints.IsShard(f.cfg.Store)
	r.saved = &lastSaved{settings: f.settings, layout: own.layout, store: store, holder: f.holder}
	if !fresh {
		r.saved.set(from.Checkpoint)
	}
	r.onNotice = func(n subscription.Notice) { r.receiveNotice(ctx, n) }
	caughtUp := false
	trail, began := &history.Trail{Point: from}, origin{from.Mark, f.client.Transport().Connection()}
	r.sub, err = f.open(deliveryCtx, trail, subscription.Config{
		Stream: f.cfg.Stream, Where: f.cfg.Where, PageSize: f.cfg.PageSize, CallOptions: f.cfg.CallOptions,
		OnNotice: func(n subscription.Notice) {
			switch {
			case errors.Is(n.Err, eventstore.ErrHistoryChanged) && n.Kind == subscription.NoticeBeyond:
				end(n.Err)
			case n.Kind == subscription.NoticeBeyond && n.Checkpoint != f.cfg.From:
				end(pastEndError{n.Checkpoint, caughtUp})
			case n.Kind == subscription.NoticeCaughtUp:
				caughtUp = true
			case n.Kind == subscription.NoticeFellBehind && !errors.Is(n.Err, eventstore.ErrOverflow) && !errors.Is(n.Err, ErrSlow):
				f.tracker.noteNoBacklog() // the last event can be much older than the loss of the connection
			case n.Kind == subscription.NoticeNoStream && n.Err != nil:
				f.tracker.noteEmptyStream(n.Err)
			}
			r.onNotice(n)
		},
	})
	if err != nil {
		return unlessEnded(deliveryCtx, err), nil
	}
	defer func() { _ = r.sub.Close() }()
	f.trouble.Over()
	f.problems.solved(streamFails)
	f.problems.solved(storeFails)
	r.point = trail.Point
	if from.Checkpoint.IsEnd() {
		r.point = trail.Identify(deliveryCtx)
	}
	f.recent.forgetFrom(r.point.Checkpoint)
	f.tracker.noteSubscribed(r.sub, began, r.point)
	defer f.tracker.noteUnsubscribed()
	defer r.startWatching(ctx, end)()
	if err := r.prepare(ctx, from.Checkpoint, fresh); err != nil {
		return unlessEnded(deliveryCtx, err), nil
	}
	if f.parts != nil {
		if err := r.split(deliveryCtx); err != nil {
			return unlessEnded(deliveryCtx, wrapStoreError(fmt.Errorf("create the partitions: %w", err))), nil
		}
		return errSplit, nil
	}
	if f.cfg.Parallel > 1 {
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
	err = unlessEnded(deliveryCtx, err)
	if err != nil && errors.Is(saveErr, errNoLease) {
		saveErr = nil // another instance has the lease and continues; Run must return err
	}
	if errors.Is(saveErr, errCheckpointMoved) {
		saveErr = nil // the next run begins there
	}
	cause := context.Cause(deliveryCtx)
	beginsAgain := errors.Is(cause, errCheckpointMoved) || errors.Is(cause, errGiveWay) || errors.Is(cause, errNoLease)
	switch {
	case beginsAgain && ctx.Err() == nil:
		err = cmp.Or(err, cause)
	case errors.As(cause, new(pastEndError)):
		err = cause
	case errors.Is(cause, eventstore.ErrHistoryChanged) && !errors.Is(context.Cause(ctx), cause): // not from the caller of Run
		err = changedError(cause, f.cfg.Name)
	case errors.Is(err, eventstore.ErrHistoryChanged) && !errors.As(err, new(*HandlerError)) && !errors.Is(err, errRecordMissing):
		err = changedError(err, f.cfg.Name)
	}
	return err, saveErr
}

// startWatching starts the goroutines that notice what the loop of a run cannot. They call end if the run must end.
func (r *run) startWatching(ctx context.Context, end context.CancelCauseFunc) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // a handler can also hang when the run ends
	var watcher sync.WaitGroup
	watcher.Go(func() { r.watchCalls(ctx, &r.sinks.calls, handlerHangs, errHangs) })
	watcher.Go(func() { r.watchCalls(ctx, &r.saves, saveHangs, errSaveHangs) })
	watcher.Go(func() { r.tracker.watchEnd(ctx) })
	_, isLeased := r.saved.store.(Lease)
	_, isTx := r.sink.(heldCommitter)
	every := r.cfg.LeaseTTL / 3
	if isTx && r.part == nil { // partitions learn of a reset together
		every = min(every, resetCheck)
	}
	if isLeased || isTx {
		watcher.Go(func() {
			if err := r.saved.watch(ctx, every); err != nil {
				end(err)
			}
		})
	}
	if r.sharesLease {
		watcher.Go(func() {
			if r.waitUntilStuck(ctx) {
				end(errGiveWay)
			}
		})
	}
	return func() {
		cancel()
		watcher.Wait()
	}
}

// prepare makes the changes that precede the first event. from is the checkpoint at which the run has subscribed.
func (r *run) prepare(ctx context.Context, from eventstore.Checkpoint, isFresh bool) error {
	if isFresh {
		err := r.retrier.untilStoreWorks(ctx, r.deliveryCtx, func() error { return r.sink.begin(ctx, from, r.point) })
		if err != nil {
			return err
		}
	}
	return r.retrier.untilStoreWorks(ctx, r.deliveryCtx, func() error { return r.voidFailures(r.deliveryCtx) })
}

// open subscribes to the stream at the point of the trail.
func (f *follower) open(ctx context.Context, trail *history.Trail, cfg subscription.Config) (source, error) {
	if f.cfg.Fanout != nil {
		return openShared(ctx, f.client, trail, cfg, f.cfg.Fanout)
	}
	return openOwn(ctx, f.client, trail, cfg)
}

// noteNoCheckpoint logs that the listener begins at Config.From. The error of the store says where it has looked, so
// that people notice a wrong folder. It is not logged again after a pause if no event was handled in between. It is a
// warning if this run has had a checkpoint.
func (f *follower) noteNoCheckpoint(ctx context.Context, from eventstore.Checkpoint, err error) {
	if f.hasFollowed() && f.tracker.snapshot().status.Checkpoint == from {
		return
	}
	level := slog.LevelInfo
	if f.hasFollowed() {
		level = slog.LevelWarn
	}
	f.cfg.Logger.LogAttrs(ctx, level, "a listener is starting without a checkpoint", slog.String("listener", f.cfg.Name),
		slog.String("from", from.String()), slog.Any("err", err))
}
