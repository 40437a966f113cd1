package pause_test

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

func TestFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		startedAt := time.Now()
		require.NoError(t, pause.For(t.Context(), time.Minute))
		require.Equal(t, time.Minute, time.Since(startedAt))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Equal(t, context.DeadlineExceeded, pause.For(ctx, time.Minute))
		require.NoError(t, pause.For(t.Context(), 0))
		require.Equal(t, context.DeadlineExceeded, pause.For(ctx, -time.Second))
		require.Equal(t, time.Minute+time.Second, time.Since(startedAt))
	})
}

func TestContextError(t *testing.T) {
	cause, last := errors.New("the disk is full"), errors.New("connection refused")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	err := pause.ContextError(ctx, last)
	for _, part := range []error{context.Canceled, cause, last} {
		require.ErrorIs(t, err, part)
	}
	require.EqualError(t, err, "context canceled: the disk is full (last failure: connection refused)")

	plain, end := context.WithCancel(t.Context())
	end()
	require.Equal(t, context.Canceled, pause.ContextError(plain, nil), "a context without a cause adds nothing")
}

func TestDoubling(t *testing.T) {
	waits := pause.Doubling(time.Second, 4*time.Second)
	for _, want := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 4 * time.Second} {
		got := waits.NextBackOff()
		require.GreaterOrEqual(t, got, want/2)
		require.LessOrEqual(t, got, want*3/2)
	}
}

func TestRetries(t *testing.T) {
	const short, long = 75 * time.Millisecond, 2500 * time.Millisecond // the first wait at most, and the longest at least
	took := func(t *testing.T, wait func(context.Context) error) time.Duration {
		t.Helper()
		startedAt := time.Now()
		require.NoError(t, wait(t.Context()))
		return time.Since(startedAt)
	}
	synctest.Test(t, func(t *testing.T) {
		r := pause.NewRetries()
		require.LessOrEqual(t, took(t, r.Wait), short)
		for range 10 {
			_ = took(t, r.Wait)
		}
		require.GreaterOrEqual(t, took(t, r.Wait), long)

		r.Reset()
		require.LessOrEqual(t, took(t, r.Wait), short, "an event has arrived")
		for range 10 {
			_ = took(t, r.Wait)
		}

		r.RecordConfirmation()
		time.Sleep(9 * time.Second)
		require.GreaterOrEqual(t, took(t, r.WaitAfterDrop), long, "the subscription has lasted for less than 10 s")
		r.RecordConfirmation()
		time.Sleep(10 * time.Second)
		require.LessOrEqual(t, took(t, r.WaitAfterDrop), short, "the subscription has lasted for 10 s")

		ctx, cancel := context.WithCancelCause(t.Context())
		cause := errors.New("the program ends")
		cancel(cause)
		require.ErrorIs(t, r.Wait(ctx), cause)
	})
}

func TestJitterDoesNotOverflowTheLongestDelay(t *testing.T) {
	waits := pause.Doubling(math.MaxInt64, math.MaxInt64)
	for range 100 {
		require.Greater(t, waits.NextBackOff(), 365*24*time.Hour)
	}
}
