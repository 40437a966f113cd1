package listener

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// calls counts the calls of a handler, or those of a store.
type calls struct {
	active, ended atomic.Int64

	mu     sync.Mutex
	events map[eventName]bool // of the active calls
}

// doFor is do for a call with an event, or with a batch that begins with it.
func (c *calls) doFor(e *eventstore.ResolvedEvent, handler func() error) error {
	name := targetOf(e)
	c.mu.Lock()
	if c.events == nil {
		c.events = make(map[eventName]bool)
	}
	c.events[name] = true
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.events, name)
	}()
	return c.do(handler)
}

// anyEvent names the event of an active call, or returns "".
func (c *calls) anyEvent() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name := range c.events {
		return name.String()
	}
	return ""
}

// do calls a handler. If it returns ErrStoreUnavailable, the error is a storeError, which is no failure of an event.
func (c *calls) do(handler func() error) error {
	c.active.Add(1)
	defer c.end()
	err := invoke.Handler(handler)
	if errors.Is(err, ErrStoreUnavailable) {
		return storeError{err}
	}
	return err
}

func (c *calls) end() {
	c.active.Add(-1)
	c.ended.Add(1)
}

// hangTime is how long no call may return before that is reported.
const hangTime = time.Minute

var (
	errHangs     = fmt.Errorf("no handler call has returned for %v", hangTime)
	errSaveHangs = fmt.Errorf("the store has not saved the checkpoint within %v", hangTime)
)

// watchCalls reports the problem p with err while the calls hang, until ctx ends.
func (f *follower) watchCalls(ctx context.Context, c *calls, p problem, err error) {
	defer f.problems.solved(p)
	for ended, wasActive := c.ended.Load(), false; pause.For(ctx, hangTime) == nil; {
		now := c.ended.Load()
		if now == ended && wasActive {
			f.problems.setEvent(p, c.anyEvent())
			f.tracker.noteProblem(p, err)
		} else {
			f.problems.solved(p)
		}
		ended, wasActive = now, c.active.Load() > 0
	}
}
