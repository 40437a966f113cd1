package transport

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/admission"
)

// async is the state of a call that runs in the background until it completes or its context is canceled. Start sets
// it up, and Call.mu guards the assignment of stopWatching.
type async struct {
	ctx    context.Context  //nolint:containedctx // the operation goes on after Start has returned
	permit admission.Permit // released when the call completes
	state  atomic.Uint32    // a combination of the bits below
	// stopWatching unregisters the callback that fails the call when ctx is done. It is nil if none was registered. The
	// callback can still run after the call has completed, so a call that had one must never be reused.
	stopWatching func() bool
}

const (
	claimed   uint32 = 1 << iota // a goroutine has won the right to complete the call
	completed                    // the result has been written
	awaited                      // a goroutine is waiting for the result, and must be woken
)

// Start sends an append or the request for a page without waiting for the reply. ctx applies to the whole operation.
// The call takes over the permit, and releases it when it completes.
func (c *Call) Start(ctx context.Context, permit admission.Permit) {
	c.async.permit = permit
	c.async.ctx = ctx //nolint:fatcontext // first, because Discard needs it after a hook has panicked
	if c.isTimed() {
		c.async.ctx = c.reportStart(ctx)
	}
	c.send(c.async.ctx) //nolint:contextcheck // it is ctx, as the hooks have wrapped it
}

// Wait blocks until a started call has completed and returns true, after which Err has the result. It returns false if
// ctx is done first.
func (c *Call) Wait(ctx context.Context) bool {
	if c.async.state.Load() != claimed|completed {
		done := c.outcome()
		select {
		case <-done:
		case <-c.async.ctx.Done():
			c.expire()
			<-done
		case <-ctx.Done():
			if c.async.ctx.Err() == nil {
				return false
			}
			c.expire()
			<-done
		}
	}

	c.reportEnd(c.async.ctx, c.err) //nolint:contextcheck // the context of the call, not that of Wait
	return true
}

// Err returns why a completed call has failed, or nil.
func (c *Call) Err() error { return c.err }

// Discard cancels a call that was started and whose result is not needed.
func (c *Call) Discard() {
	_ = c.cancel()
	c.finish(context.Canceled)
	c.Wait(c.async.ctx) // wait, because another goroutine may still be completing the call
}

// outcome returns a channel that becomes ready when the async call has completed.
func (c *Call) outcome() <-chan struct{} {
	previous := c.async.state.Or(awaited)
	if previous == claimed|completed {
		// The call has already completed, so clear the awaited bit again. No other goroutine writes the state now.
		c.async.state.Store(claimed | completed)
		return closedChannel
	}
	return c.done
}

var closedChannel = func() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// finishAsync completes an async call with err. The call stops counting as in flight, and a goroutine that waits for it
// is woken. If several goroutines try to complete the call, only the first has an effect.
//
//nolint:contextcheck,nolintlint // the read after a conflict has the context of the call
func (c *Call) finishAsync(err error) {
	previous := c.async.state.Or(claimed)
	if previous&claimed != 0 {
		return
	}

	if c.async.stopWatching != nil {
		c.async.stopWatching()
	}
	if c.isTimed() {
		c.took = time.Since(c.startedAt)
	}

	if w := c.write; w != nil && w.mayConflictWithItself(err) {
		c.t.Workers.Go(func() { // the read loop, which may be our caller, must not wait for a read
			w.readBack(c.t.Workers.Mark(c.async.ctx))
			c.publish(nil)
		})
		return
	}
	c.publish(err)
}

// publish makes err the result of an async call that the caller has claimed.
func (c *Call) publish(err error) {
	if c.write != nil {
		c.write.settleDoubt(err)
	}
	c.async.permit.Release() // right away, because the caller may never collect the result

	c.err = err
	previous := c.async.state.Or(completed)
	if previous&awaited != 0 {
		c.done <- struct{}{}
	}
}

// watchContext registers a callback that completes an async call as soon as its context is done. We register it only
// when the call may face a long wait.
func (c *Call) watchContext() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.watchContextLocked()
}

func (c *Call) watchContextLocked() {
	if c.async.ctx != nil && c.async.stopWatching == nil {
		c.async.stopWatching = context.AfterFunc(c.async.ctx, c.expire)
	}
}

// expired reports whether the call is async and its context is done.
func (c *Call) expired() bool { return c.async.ctx != nil && c.async.ctx.Err() != nil }

// expire fails an async call because its context was canceled or has expired. A completed call keeps its result.
func (c *Call) expire() { c.wake(pause.ContextError(c.async.ctx, c.cancel())) }
