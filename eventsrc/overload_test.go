package eventsrc_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
)

// slowStorage needs some time for each request.
func slowStorage(latency time.Duration) *spy {
	wait := func(ctx context.Context, _ string) error {
		select {
		case <-time.After(latency):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return &spy{Storage: eventsrc.Memory(), beforeAppend: wait, beforeRead: wait}
}

// together runs calls at the same time, and returns all their errors.
func together(count int, call func() error) error {
	var running sync.WaitGroup
	errs := make([]error, count)
	for i := range count {
		running.Go(func() { errs[i] = call() })
	}
	running.Wait()
	return errors.Join(errs...)
}

// Many callers in one process change the same account. They share appends, and cause no conflicts for each other.
func TestManyUpdatesOfOneKeyTakeTurns(t *testing.T) {
	for latency, callers := range map[time.Duration]int{5 * time.Millisecond: 1000, 5 * time.Second: 50, 900 * time.Millisecond: 100} {
		t.Run(latency.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				storage := slowStorage(latency)
				_, accounts := newAccounts(storage, accountConfig{})
				requireBalance(t, 0, accounts)
				require.NoError(t, together(callers, func() error {
					_, err := accounts.Update(t.Context(), "7", store(Deposited{1}))
					return err
				}))
				require.LessOrEqual(t, storage.appends.Load(), int64(2+callers/256))
				requireBalance(t, int64(callers), accounts)
			})
		})
	}
}

// After a start, many callers need the same long stream.
func TestOnlyOneCallerReadsALongStream(t *testing.T) {
	for name, call := range map[string]func(ctx context.Context, accounts accountView) error{
		"Get": func(ctx context.Context, accounts accountView) error {
			_, err := accounts.Get(ctx, "7", eventsrc.AtLeast(0))
			return err
		},
		"Update": func(ctx context.Context, accounts accountView) error {
			_, err := accounts.Update(ctx, "7", store())
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				storage := slowStorage(2 * time.Second)
				_, accounts := newAccounts(storage.Storage, accountConfig{})
				deposit(t, accounts, 8000)
				_, accounts = newAccounts(storage, accountConfig{})
				requireBalance(t, 8000, accounts)
				alone := storage.reads.Swap(0)
				require.Greater(t, alone, int64(2), "the stream has several pages")

				_, accounts = newAccounts(storage, accountConfig{})
				const callers = 50
				require.NoError(t, together(callers, func() error { return call(t.Context(), accounts) }))
				require.LessOrEqual(t, storage.reads.Load(), alone+callers, "at most one page for each of the others")
			})
		})
	}
}

// Reading all events takes longer than any caller has. Each call goes on where the one before has ended.
func TestShortDeadlinesAndALongStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := slowStorage(time.Second)
		_, accounts := newAccounts(storage.Storage, accountConfig{})
		deposit(t, accounts, 8000)
		_, accounts = newAccounts(storage, accountConfig{Snapshots: eventsrc.MemorySnapshots()})
		start := time.Now()
		failed := 0
		for ; failed < 10; failed++ {
			ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
			now, err := accounts.Get(ctx, "7")
			cancel()
			if err == nil {
				require.Equal(t, int64(8000), now.Value.Cents)
				break
			}
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		require.Positive(t, failed, "the stream is too short for this test")
		require.Less(t, failed, 10, "no call has worked after %v", time.Since(start))
	})
}
