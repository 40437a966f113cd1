package parallel_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/parallel"
)

func TestEachItemIsVisitedOnceByFewWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		visits := make([]int, 5)
		startedAt := time.Now()
		require.NoError(t, parallel.Each(t.Context(), 2, []int{0, 1, 2, 3, 4}, func(_ context.Context, i int) error {
			visits[i]++
			time.Sleep(time.Second)
			return nil
		}))
		require.Equal(t, []int{1, 1, 1, 1, 1}, visits)
		require.Equal(t, 3*time.Second, time.Since(startedAt))
	})
}

func TestTheFirstErrorCancelsTheOtherCalls(t *testing.T) {
	first := errors.New("first")
	err := parallel.Range(t.Context(), 2, 100, func(ctx context.Context, i int) error {
		if i == 1 {
			return first
		}
		<-ctx.Done()
		return ctx.Err()
	})
	require.ErrorIs(t, err, first)
}

func TestBothRunAtTheSameTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		startedAt := time.Now()
		parallel.Both(func() { time.Sleep(time.Second) }, func() { time.Sleep(2 * time.Second) })
		require.Equal(t, 2*time.Second, time.Since(startedAt))
	})
	require.PanicsWithValue(t, "broken", func() { parallel.Both(func() {}, func() { panic("broken") }) })
}

func TestAPanicReachesTheCaller(t *testing.T) {
	require.PanicsWithValue(t, "broken", func() {
		_ = parallel.Range(t.Context(), 2, 3, func(context.Context, int) error { panic("broken") })
	})
}
