// Package shares spreads numbered shares of work over processes, such as the partitions of a listener and the shards of
// chief's read sides. Each process computes the same [Plan] from the processes that it knows to be alive, and its
// [Coordinator] starts and stops workers to match. Processes can disagree for a moment, so a worker must still acquire
// a lease.
package shares

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/panics"
	"github.com/goeventstore/eventstore/internal/base/wake"
)

// Work is what a worker does.
type Work struct {
	Run func(ctx context.Context)
	// Finish returns once the handler is not being called, and never will be again. Run's context is canceled
	// afterwards.
	Finish func(ctx context.Context)
	Limit  time.Duration // the timeout for Finish
}

// Coordinator has at most one worker for each share K of this process. J describes a job, and its zero value stands for
// none. Any goroutine may call Wake, and workers may call Fail. The other methods are for the Step.
type Coordinator[K, J comparable] struct {
	workers map[K]*worker[J]
	wake    chan struct{} // Wake sends here; one slot is enough to remember a pending wake-up
	stop    context.CancelFunc

	mu       sync.Mutex // guards the fields below, which record why the current run failed
	failure  error
	panicked panics.Relay
}

// Step finds out which shares this process should have, and calls Assign. The next step follows after wait at the
// latest, or as soon as a worker exits, Wake is called, or changed is closed. changed may be nil. An error stops Run.
type Step func(ctx context.Context) (wait time.Duration, changed <-chan struct{}, err error)

type worker[J any] struct {
	job         J
	requestStop func() // asks the worker to stop gracefully; may be called more than once
	cancel      context.CancelFunc
	done        chan struct{} // closed once the worker has exited
}

// NewCoordinator returns a coordinator without workers.
func NewCoordinator[K, J comparable]() *Coordinator[K, J] {
	return &Coordinator[K, J]{workers: make(map[K]*worker[J]), wake: make(chan struct{}, 1)}
}

// Run calls step until ctx is done or something fails. Then it stops the workers, and cancels their contexts after
// stopLimit at the latest. The helpers run until the last worker has exited. A panic in a worker or a helper stops Run,
// and continues in its caller.
func (c *Coordinator[K, J]) Run(
	ctx context.Context, step Step, stopLimit time.Duration, helpers ...func(context.Context),
) (err error) {
	c.failure = nil
	c.panicked = panics.Relay{}
	ctx, c.stop = context.WithCancel(ctx)

	helping, stopHelping := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	for _, helper := range helpers {
		running.Go(func() { c.relay(helping, helper) })
	}

	defer func() { // deferred, so that the workers also stop if step panics
		c.stop()
		c.stopWorkers(stopLimit)
		stopHelping()
		running.Wait()
		c.panicked.Raise()
		err = cmp.Or(c.failure, err)
	}()

	for ctx.Err() == nil {
		wait, changed, err := step(ctx)
		if err != nil {
			return err
		}

		select {
		case <-time.After(wait):
		case <-c.wake:
		case <-changed:
		case <-ctx.Done():
		}
	}
	return nil
}

// Fail stops Run, which returns the first such error.
func (c *Coordinator[K, J]) Fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failure = cmp.Or(c.failure, err)
	c.stop()
}

// relay calls f, and forwards any panic or runtime.Goexit to the goroutine that called Coordinator.Run.
func (c *Coordinator[K, J]) relay(ctx context.Context, f func(context.Context)) {
	var outcome panics.Relay
	defer func() {
		if outcome.IsAbnormal() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.panicked = outcome
			c.stop()
		}
	}()
	outcome.Run(func() { f(ctx) })
}

// Assign gives a share a worker with this job. If its worker has another job, Assign only tells that worker to stop,
// and its exit wakes the coordinator. So call Assign again in each step.
func (c *Coordinator[K, J]) Assign(ctx context.Context, share K, job J, start func() Work) {
	var none J
	switch {
	case c.IsRunning(share):
		if c.workers[share].job != job {
			c.workers[share].requestStop()
		}
	case job != none:
		c.workers[share] = c.start(ctx, job, start())
	}
}

func (c *Coordinator[K, J]) start(ctx context.Context, job J, work Work) *worker[J] {
	ctx, cancel := context.WithCancel(ctx)
	finish := make(chan struct{}) // closed by requestStop
	w := &worker[J]{job: job, requestStop: sync.OnceFunc(func() { close(finish) }), cancel: cancel, done: make(chan struct{})}

	var finisher sync.WaitGroup
	finisher.Go(func() {
		defer cancel()
		select {
		case <-finish:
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
		c.relay(ctx, work.Run)
	}()
	return w
}

// IsRunning reports whether a share has a worker, which may be about to exit.
func (c *Coordinator[K, J]) IsRunning(share K) bool {
	return c.workers[share] != nil && !isClosed(c.workers[share].done)
}

func isClosed(ch chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// EndAll tells all workers to stop.
func (c *Coordinator[K, J]) EndAll() {
	for _, w := range c.workers {
		w.requestStop()
	}
}

// stopWorkers asks all workers to stop and waits for them. Any that still run after the time limit are canceled.
func (c *Coordinator[K, J]) stopWorkers(limit time.Duration) {
	c.EndAll()
	for _, w := range c.workers {
		defer time.AfterFunc(limit, w.cancel).Stop()
	}
	for _, w := range c.workers {
		<-w.done
	}
}

// Wake makes the next step follow at once.
func (c *Coordinator[K, J]) Wake() { wake.Up(c.wake) }
