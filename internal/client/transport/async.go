package transport

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// async is the part of a call that was made with Start. No goroutine waits for such a call. When it is settled, it
// gives back its slots itself. The end of its context settles it.
type async struct {
	ctx          context.Context //nolint:containedctx // the operation goes on after Start has returned
	state        atomic.Uint32   // the bits claimed, settled and awaited
	stopWatching func() bool     // set by watchContext; then expire may run at any time, even after the call is settled
}

const (
	claimed uint32 = 1 << iota // a goroutine is settling the call
	settled                    // the result is written
	awaited                    // a goroutine waits for done; without it, the value for done is not sent, which is faster
)

func (a *async) reset() {
	a.ctx = nil
	a.state.Store(0)
}

// Start sends the request without waiting for the reply. ctx applies to the whole operation. When the call is settled,
// the transport releases the slots taken by EnterAppend.
func (c *Call) Start(ctx context.Context) {
	c.async.ctx = ctx //nolint:fatcontext // first, because Discard needs it after a hook has panicked
	if c.isTimed() {
		c.async.ctx = c.reportStart(ctx)
	}
	c.send(c.async.ctx) //nolint:contextcheck // it is ctx, as the hooks have wrapped it
}

// Wait blocks until a started call is settled and returns true, after which Err has the result. It returns false if ctx
// is done first.
func (c *Call) Wait(ctx context.Context) bool {
	if c.async.state.Load() != claimed|settled {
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

// Err returns why a settled call has failed, or nil.
func (c *Call) Err() error { return c.err }

// Context returns the context of a call that was started, as the observer has wrapped it.
func (c *Call) Context() context.Context { return c.async.ctx }

// Discard ends a call that was started and whose result is not needed.
func (c *Call) Discard() {
	_ = c.cancel()
	c.finish(context.Canceled)
	c.Wait(c.async.ctx) // another goroutine may be settling it
}

// outcome returns a channel that can be received from when the call is settled.
func (c *Call) outcome() <-chan struct{} {
	if c.async.state.Or(awaited) == claimed|settled {
		c.async.state.Store(claimed | settled) // no other goroutine writes it any more
		return closedChannel
	}
	return c.done
}

var closedChannel = func() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

func (c *Call) finishAsync(err error) {
	if c.async.state.Or(claimed)&claimed != 0 {
		return
	}
	if c.async.stopWatching != nil {
		c.async.stopWatching()
	}
	if c.write != nil {
		c.t.LeaveAppend(c.write)
	} else {
		c.t.Leave(false)
		c.t.leavePage(c.page.window)
	}
	if c.isTimed() {
		c.took = time.Since(c.startedAt)
	}
	c.err = err
	if c.async.state.Or(settled)&awaited != 0 {
		c.done <- struct{}{}
	}
}

// watchContext makes the end of the context settle an async call. It is called before the call may have to wait for
// long.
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

// expired reports whether the call is async and its context has ended.
func (c *Call) expired() bool { return c.async.ctx != nil && c.async.ctx.Err() != nil }

// expire settles an async call whose context has ended, unless it is settled already.
func (c *Call) expire() { c.wake(pause.ContextError(c.async.ctx, c.cancel())) }
