// Package parallel runs functions in goroutines that their caller waits for.
package parallel

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/base/panics"
)

// Range calls f for the numbers from 0 to n-1, until a call fails or ctx is done. It returns the first error, after
// which the context of the other calls is canceled. A panic of f reaches the caller.
func Range(ctx context.Context, workers, n int, f func(context.Context, int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var taken atomic.Int64
	work := func() {
		for i := int(taken.Add(1)); i <= n && ctx.Err() == nil; i = int(taken.Add(1)) {
			if err := f(ctx, i-1); err != nil {
				cancel(err)
			}
		}
	}

	var running sync.WaitGroup
	outcomes := make([]panics.Relay, min(workers, n))
	for i := range outcomes {
		running.Go(func() { outcomes[i].Run(work) })
	}
	running.Wait()

	for _, outcome := range outcomes {
		outcome.Raise()
	}
	return context.Cause(ctx)
}

// Each is Range for the items of a slice.
func Each[T any](ctx context.Context, workers int, items []T, f func(context.Context, T) error) error {
	return Range(ctx, workers, len(items), func(ctx context.Context, i int) error { return f(ctx, items[i]) })
}

// Both calls two functions at the same time, and returns when both have. A panic of either reaches the caller.
func Both(first, second func()) {
	var outcome panics.Relay
	var running sync.WaitGroup
	running.Go(func() { outcome.Run(second) })
	defer func() {
		running.Wait()
		outcome.Raise()
	}()

	first()
}

// Start calls each function in a goroutine. stop cancels their context, and waits until they have returned.
func Start(ctx context.Context, functions ...func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for _, f := range functions {
		running.Go(func() { f(ctx) })
	}

	return func() {
		cancel()
		running.Wait()
	}
}
