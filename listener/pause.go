package listener

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// pauseState is the part of a Listener that Pause, Resume, RunPatch and ReplayFailed use. Listener.mu guards it.
type pauseState struct {
	pauseRequested bool               // Pause was called, and Resume was not called since
	activeReplays  int                // calls of Patch and ReplayFailed that are running
	stopDelivery   context.CancelFunc // ends the current deliveryCtx; nil when the listener does not follow the stream
	changed        chan struct{}      // closed and replaced at each change that a method may wait for
	hasCheckpoint  bool               // the current run has subscribed, and Status.Checkpoint is valid
	hasSubscribed  bool               // a run has subscribed, so that Status.Checkpoint is not Config.From by default
	saveErr        error              // of the save before the last pause
	runErr         error              // of the last run
}

func (h *pauseState) isPaused() bool { return h.pauseRequested || h.activeReplays > 0 }

func (h *pauseState) broadcast() {
	close(h.changed)
	h.changed = make(chan struct{})
}

// insideKey marks the contexts that a listener passes to its handlers. A method that is called with such a context
// must not wait for the handler, because the handler waits for the method.
type insideKey struct{ l *Listener }

func (l *Listener) markInside(ctx context.Context) context.Context {
	return context.WithValue(ctx, insideKey{l}, true)
}

func (l *Listener) isInside(ctx context.Context) bool { return ctx.Value(insideKey{l}) != nil }

// Pause lets the handler finish its current event, saves the checkpoint and closes the subscription. With NewBatch the
// handler finishes its batch, and with [Config.Parallel] it finishes all received events except those that fail. Pause
// waits for this, and returns the checkpoint or the error from saving it. If ctx is done first, the listener still
// pauses. If no event is being handled, Pause returns the checkpoint immediately.
//
// The listener stays paused until [Listener.Resume] is called, even across Stop and another Run, and it keeps its
// lease. If it is not running, the next Run starts paused.
//
// The handler may call Pause with the context that it was given. Pause then immediately returns the checkpoint before
// the current event, and the listener pauses once the handler returns. With any other context, the call would deadlock.
func (l *Listener) Pause(ctx context.Context) (eventstore.Checkpoint, error) {
	l.mu.Lock()
	l.pauseRequested = true
	l.finishDelivery()
	at := l.status.Checkpoint
	l.mu.Unlock()
	if l.isInside(ctx) {
		return at, nil
	}
	return l.waitUntilPaused(ctx)
}

// Resume ends a pause, and blocks until the listener is following the stream again from the stored checkpoint. If Run
// returns instead, Resume returns its error. Resume does not block if the handler calls it, or if the listener is not
// running or is waiting for the lease. It has no effect if the listener is not paused.
func (l *Listener) Resume(ctx context.Context) error {
	l.mu.Lock()
	l.pauseRequested = false
	l.broadcast()
	running := l.running
	l.mu.Unlock()
	if !running || l.isInside(ctx) {
		return nil
	}
	for {
		l.mu.Lock()
		state, paused, ended, changed := l.status.State, l.pauseRequested, l.runErr, l.changed
		l.mu.Unlock()
		switch {
		case state == StateStopped:
			return ended
		case paused || state != StatePaused && state != StateIdle:
			return nil
		}
		if err := waitFor(ctx, changed); err != nil {
			return err
		}
	}
}

func waitFor(ctx context.Context, changed <-chan struct{}) error {
	select {
	case <-changed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// finishDelivery makes the listener stop after the event that it handles at the moment. l.mu must be locked.
func (l *Listener) finishDelivery() {
	if l.stopDelivery != nil {
		l.stopDelivery()
	}
}

// waitUntilPaused waits until the listener handles no events, or until it is resumed, and returns the checkpoint.
func (l *Listener) waitUntilPaused(ctx context.Context) (eventstore.Checkpoint, error) {
	for {
		l.mu.Lock()
		stopped := l.stopDelivery == nil || !l.isPaused()
		isKnown := l.running && l.hasCheckpoint && l.status.State != StateWaiting
		at, saveErr, changed := l.status.Checkpoint, l.saveErr, l.changed
		l.mu.Unlock()
		switch {
		case stopped && isKnown:
			return at, saveErr
		case stopped:
			at, err := l.cfg.Store.Load(ctx, l.cfg.Name)
			if errors.Is(err, ErrNoCheckpoint) {
				return l.cfg.From, nil
			}
			return at, err
		}
		if err := waitFor(ctx, changed); err != nil {
			return at, err
		}
	}
}

// whilePaused pauses the listener for a patch or a replay, and calls work with the checkpoint of the listener.
func (l *Listener) whilePaused(ctx context.Context, work func(context.Context, eventstore.Checkpoint) error) error {
	if l.isInside(ctx) {
		return fmt.Errorf("%w: a handler cannot call Patch or ReplayFailed on its own listener", eventstore.ErrArgument)
	}
	return whileOpen(ctx, l.client, func(ctx context.Context) error {
		if err := waitFor(ctx, l.replaySlot); err != nil {
			return err
		}
		l.mu.Lock()
		l.activeReplays++
		l.finishDelivery()
		l.mu.Unlock()
		defer func() {
			l.solved(handlerFails) // the handler of the patch or the replay is not called any more
			l.mu.Lock()
			l.activeReplays--
			l.broadcast()
			l.mu.Unlock()
			l.replaySlot <- struct{}{}
		}()
		at, err := l.waitUntilPaused(ctx)
		if err != nil {
			return err
		}
		return work(l.markInside(ctx), at)
	})
}

// waitUntilResumed waits until the listener is not paused, and returns a new deliveryCtx. That context ends with ctx,
// and when the listener is paused. The error is the error of ctx.
func (l *Listener) waitUntilResumed(ctx context.Context) (context.Context, error) {
	for {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		deliveryCtx, changed := l.startDelivery(ctx)
		if deliveryCtx != nil {
			return deliveryCtx, nil
		}
		if err := waitFor(ctx, changed); err != nil {
			return nil, err
		}
	}
}

// startDelivery returns a new deliveryCtx, or nil and the channel to wait for if the listener is paused.
func (l *Listener) startDelivery(ctx context.Context) (deliveryCtx context.Context, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	to := StatePaused
	if !l.isPaused() {
		to = StateIdle
		deliveryCtx, l.stopDelivery = context.WithCancel(ctx)
	}
	l.changeStatus(func(s *Status) { s.State = to })
	return deliveryCtx, l.changed
}

// endDelivery is called when followOnce has returned. It reports whether the reason was a pause. An error of saving
// the checkpoint does not end the run then. Pause returns it, and the events are handled again.
func (l *Listener) endDelivery(ctx context.Context, err, saveErr error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopDelivery()
	l.stopDelivery, l.saveErr = nil, saveErr
	wasPaused := ctx.Err() == nil && err == nil && !errors.Is(saveErr, errNoLease)
	if wasPaused && saveErr != nil {
		l.status.LastError = saveErr
	}
	if wasPaused && l.isPaused() { // Pause returns now, and its caller must not see StateFollowing
		l.changeStatus(func(s *Status) { s.State = StatePaused })
	}
	l.broadcast()
	return wasPaused
}
