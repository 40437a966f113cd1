// Package shares spreads numbered shares of work over processes, such as the partitions of a listener and the shards of chief's
// read sides. Each process computes the same [Plan] from the processes that it knows to be alive, and its [Coordinator] starts and
// ends workers to match. Processes can disagree for a moment, so a worker must still acquire a lease.
package shares

import (
	"context"
	"sync"
	"time"
)

// Work is what a worker does.
type Work struct {
	Run func(ctx context.Context)
	// Finish returns once the handler is not being called, and never will be again. The context of Run ends afterwards.
	Finish func(ctx context.Context)
	Limit  time.Duration // for Finish
}

// Coordinator has at most one worker for each share K of this process. J describes a job, and its zero value stands for none.
// Only Wake is safe for concurrent use.
type Coordinator[K, J comparable] struct {
	workers map[K]*worker[J]
	wake    chan struct{} // has room for one value
}

type worker[J any] struct {
	job    J
	finish chan struct{} // is closed to end the worker
	cancel context.CancelFunc
	done   chan struct{}
}

// NewCoordinator returns a coordinator without workers.
func NewCoordinator[K, J comparable]() *Coordinator[K, J] {
	return &Coordinator[K, J]{workers: make(map[K]*worker[J]), wake: make(chan struct{}, 1)}
}

// Assign gives a share a worker with this job. If it has one with another job, Assign only tells that one to end, which wakes the
// coordinator. So call it again after each Wait.
func (c *Coordinator[K, J]) Assign(ctx context.Context, share K, job J, start func() Work) {
	var none J
	switch {
	case c.IsRunning(share):
		if c.workers[share].job != job {
			c.workers[share].end()
		}
	case job != none:
		c.workers[share] = c.start(ctx, job, start())
	}
}

func (c *Coordinator[K, J]) start(ctx context.Context, job J, work Work) *worker[J] {
	ctx, cancel := context.WithCancel(ctx)
	w := &worker[J]{job: job, finish: make(chan struct{}), cancel: cancel, done: make(chan struct{})}
	var finisher sync.WaitGroup
	finisher.Go(func() {
		defer cancel()
		select {
		case <-w.finish:
			limited, stop := context.WithTimeout(ctx, work.Limit)
			defer stop()
			work.Finish(limited)
		case <-ctx.Done():
		}
	})
	go func() {
		defer c.Wake()
		defer close(w.done)
		defer finisher.Wait()
		defer cancel()
		work.Run(ctx)
	}()
	return w
}

func (w *worker[J]) end() {
	if !isClosed(w.finish) {
		close(w.finish)
	}
}

func isClosed(ch chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// IsRunning reports whether a share has a worker, which may be about to end.
func (c *Coordinator[K, J]) IsRunning(share K) bool {
	return c.workers[share] != nil && !isClosed(c.workers[share].done)
}

// EndAll tells all workers to end.
func (c *Coordinator[K, J]) EndAll() {
	for _, w := range c.workers {
		w.end()
	}
}

// Stop ends all workers and waits for them. Their contexts end after limit at the latest.
func (c *Coordinator[K, J]) Stop(limit time.Duration) {
	c.EndAll()
	for _, w := range c.workers {
		defer time.AfterFunc(limit, w.cancel).Stop()
	}
	for _, w := range c.workers {
		<-w.done
	}
}

// Wait returns after d, after a call of Wake, when a worker or ctx has ended, or when changed is closed. That may be nil.
func (c *Coordinator[K, J]) Wait(ctx context.Context, d time.Duration, changed <-chan struct{}) {
	select {
	case <-time.After(d):
	case <-c.wake:
	case <-changed:
	case <-ctx.Done():
	}
}

// Wake ends the present or the next Wait.
func (c *Coordinator[K, J]) Wake() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}
