package atomicstore

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/base/linked"
)

// calls holds the running calls of a store, so that Close can cancel them.
type calls struct {
	isClosed atomic.Bool // changes only under mu

	mu      sync.Mutex
	running linked.List[runningCall]
}

type runningCall struct {
	link   linked.Link[runningCall]
	cancel context.CancelCauseFunc
}

// untilClosed calls work with a context that is canceled when the store is closed.
func (c *calls) untilClosed(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	call := &runningCall{cancel: cancel}
	if err := c.add(call); err != nil {
		return err
	}
	defer c.remove(call)
	return work(ctx)
}

func (c *calls) add(call *runningCall) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.isClosed.Load() {
		return errClosed
	}
	c.running.Add(call, &call.link)
	return nil
}

func (c *calls) remove(call *runningCall) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running.Remove(&call.link)
}

// close cancels the running calls, and makes all later ones fail.
func (c *calls) close() {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.isClosed.Store(true)
	for call := c.running.First(); call != nil; call = call.link.Next() {
		call.cancel(errClosed)
	}
}
