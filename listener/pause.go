package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// pauser decides whether a listener may deliver events. Pause, a patch and a replay keep it from that.
type pauser struct {
	*settings
	tracker    *tracker
	problems   *problems
	replaySlot chan struct{} // has room for one value, which the running Patch or ReplayFailed has sent
	parts      []*pauser     // of its partitions
	stored     func(context.Context) ([]eventstore.Checkpoint, error)

	mu             sync.Mutex         // guards the fields below; locked before that of the tracker
	pauseRequested bool               // Pause was called, and Resume was not called since
	activeReplays  int                // calls of Patch and ReplayFailed that are running
	stopDelivery   context.CancelFunc // ends the current deliveryCtx; nil when the listener does not follow the stream
	saveErr        error              // of the save before the last pause
}

func (p *pauser) isPaused() bool { return p.pauseRequested || p.activeReplays > 0 }

func (p *pauser) isRequested() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.isPaused()
}

// insideKey marks the contexts that a listener passes to its handlers. A method that is called with such a context
// must not wait for the handler, because the handler waits for the method.
type insideKey struct{ p *pauser }

func (p *pauser) markInside(ctx context.Context) context.Context {
	return context.WithValue(ctx, insideKey{p}, true)
}

func (p *pauser) isInside(ctx context.Context) bool { return ctx.Value(insideKey{p}) != nil }

// Pause lets the handler finish its current event, saves the checkpoint and closes the subscription. With NewBatch the
// handler finishes its batch, and with [Config.Parallel] it finishes all received events except those that fail. Pause
// waits for this, and returns the checkpoint or the error from saving it. If ctx is done first, the listener still
// pauses. If no event is being handled, Pause returns the checkpoint immediately.
//
// The listener stays paused until [Listener.Resume] is called, even across Stop and another Run, and it keeps its
// lease. If it is not running, the next Run starts paused.
//
// With [Config.Partitions], all instances pause for as long as this one is running and paused. Pause waits for them, and returns the
// earliest checkpoint. The context of a handler that has not returned after Config.LeaseTTL is canceled. An instance that wakes up
// after being suspended for that long can interrupt the pause for a moment.
//
// The handler may call Pause with the context that it was given. Pause then immediately returns the checkpoint before
// the current event, and the listener pauses once the handler returns. With any other context, the call would deadlock.
func (l *Listener) Pause(ctx context.Context) (eventstore.Checkpoint, error) {
	return l.pauser.pause(ctx)
}

func (p *pauser) pause(ctx context.Context) (eventstore.Checkpoint, error) {
	at := p.tracker.snapshot().status.Checkpoint
	p.request(true)
	if p.isInside(ctx) {
		return at, nil
	}
	return p.waitUntilPaused(ctx)
}

// Resume ends a pause, and blocks until the listener is following the stream again from the stored checkpoint. If Run
// returns instead, Resume returns its error. Resume does not block if the handler calls it, or if the listener is not
// running or is waiting for the lease. It has no effect unless Pause was called on this Listener.
func (l *Listener) Resume(ctx context.Context) error { return l.pauser.resume(ctx) }

func (p *pauser) resume(ctx context.Context) error {
	running := p.tracker.snapshot().isRunning
	p.request(false)
	if !running || p.isInside(ctx) {
		return nil
	}
	for {
		p.mu.Lock()
		now, paused := p.tracker.snapshot(), p.pauseRequested
		p.mu.Unlock()
		isStarting := now.status.State == StatePaused || now.status.State == StateIdle
		switch {
		case now.status.State == StateStopped:
			return now.runErr
		case paused || !isStarting:
			return nil
		}
		if err := waitFor(ctx, now.changed); err != nil {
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

// finishDelivery makes the listener stop after the event that it handles at the moment. p.mu must be locked.
func (p *pauser) finishDelivery() {
	if p.stopDelivery != nil {
		p.stopDelivery()
	}
	for _, part := range p.parts {
		part.request(true)
	}
	p.tracker.broadcast()
}

// request begins or ends a pause, and does not wait.
func (p *pauser) request(isPaused bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pauseRequested = isPaused
	if isPaused {
		p.finishDelivery()
	} else {
		p.tracker.broadcast()
	}
}

// waitUntilPaused waits until the listener handles no events, or until it is resumed, and returns the checkpoint.
func (p *pauser) waitUntilPaused(ctx context.Context) (eventstore.Checkpoint, error) {
	err := p.awaitDeliveryEnd(ctx)
	p.mu.Lock()
	now, saveErr := p.tracker.snapshot(), p.saveErr
	p.mu.Unlock()
	isKnown := now.isRunning && now.hasCheckpoint && now.status.State != StateWaiting && p.parts == nil
	if err != nil || isKnown {
		return now.status.Checkpoint, cmp.Or(err, saveErr)
	}
	stored, err := p.stored(ctx)
	if err != nil {
		return eventstore.Start, err
	}
	at := eventstore.End
	for _, other := range stored {
		at = ordering.Earlier(at, other)
	}
	return at, nil
}

func (p *pauser) awaitDeliveryEnd(ctx context.Context) error {
	for {
		p.mu.Lock()
		isStopped, changed := p.stopDelivery == nil || !p.isPaused(), p.tracker.snapshot().changed
		p.mu.Unlock()
		if isStopped {
			return nil
		}
		if err := waitFor(ctx, changed); err != nil {
			return err
		}
	}
}

// whilePaused pauses the listener for a patch, a replay or a reset.
func (p *pauser) whilePaused(ctx context.Context, work func(context.Context) error) error {
	if p.isInside(ctx) {
		return fmt.Errorf("%w: a handler cannot call Patch or ReplayFailed on its own listener, nor Reset", eventstore.ErrArgument)
	}
	return whileOpen(ctx, p.client, func(ctx context.Context) error {
		select {
		case p.replaySlot <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		p.mu.Lock()
		p.activeReplays++
		p.finishDelivery()
		p.mu.Unlock()
		defer func() {
			p.problems.solved(handlerFails) // the handler of the patch or the replay is not called any more
			p.mu.Lock()
			p.activeReplays--
			p.tracker.broadcast()
			p.mu.Unlock()
			<-p.replaySlot
		}()
		if err := p.awaitDeliveryEnd(ctx); err != nil {
			return err
		}
		return work(p.markInside(ctx))
	})
}

// waitUntilResumed waits until the listener is not paused, and returns a new deliveryCtx. That context ends with ctx,
// and when the listener is paused. The error is the error of ctx.
func (p *pauser) waitUntilResumed(ctx context.Context) (context.Context, error) {
	for ctx.Err() == nil {
		deliveryCtx, changed := p.startDelivery(ctx)
		if deliveryCtx != nil {
			return deliveryCtx, nil
		}
		if err := waitFor(ctx, changed); err != nil {
			return nil, err
		}
	}
	return nil, ctx.Err()
}

// startDelivery returns a new deliveryCtx, or nil and the channel to wait for if the listener is paused.
func (p *pauser) startDelivery(ctx context.Context) (deliveryCtx context.Context, changed <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	to := StatePaused
	if !p.isPaused() {
		to = StateIdle
		deliveryCtx, p.stopDelivery = context.WithCancel(ctx)
	}
	p.tracker.update(func(s *Status) { s.State = to })
	return deliveryCtx, p.tracker.snapshot().changed
}

// endDelivery is called when followOnce has returned. It reports whether the reason was a pause. An error of saving
// the checkpoint does not end the run then. Pause returns it, and the events are handled again.
func (p *pauser) endDelivery(ctx context.Context, err, saveErr error) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopDelivery()
	p.stopDelivery, p.saveErr = nil, saveErr
	wasPaused := ctx.Err() == nil && err == nil && !errors.Is(saveErr, errNoLease)
	if wasPaused && saveErr != nil {
		p.tracker.setError(saveErr)
	}
	if wasPaused && p.isPaused() { // Pause returns now, and its caller must not see StateFollowing
		p.tracker.update(func(s *Status) { s.State = StatePaused })
	}
	p.tracker.broadcast()
	return wasPaused
}
