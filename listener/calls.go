package listener

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// calls counts the calls of a handler, or those of a store.
type calls struct{ active, ended atomic.Int64 }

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
			f.tracker.noteProblem(p, err)
		} else {
			f.problems.solved(p)
		}
		ended, wasActive = now, c.active.Load() > 0
	}
}
