package admission

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// Callers cancel at the front, in the middle and at the end of the queue. The others still get their slots in order.
func TestCallersThatGiveUpLeaveTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &limiter{max: 2, waitLimit: &WaitLimit{max: -1}}
		require.True(t, l.tryAcquire(1))
		cancelable, giveUp := context.WithCancel(t.Context())
		served := make(chan int, 7) // has room for all callers
		for i := range cap(served) {
			ctx, slots := t.Context(), int64(1)
			if i%3 == 0 {
				ctx, slots = cancelable, 2
			}
			go func() {
				if l.acquire(ctx, slots) == nil {
					served <- i
				}
			}()
			synctest.Wait()
		}
		require.Empty(t, served, "the first caller needs both slots")
		giveUp()
		for _, want := range []int{1, 2, 4, 5} {
			synctest.Wait()
			require.Len(t, served, 1)
			require.Equal(t, want, <-served)
			l.release(1)
		}
		l.release(1)
		require.NoError(t, l.waitUntilUnused(t.Context()))
		require.Zero(t, l.waiterCount.Load())
		require.Zero(t, l.waitLimit.n.Load())
	})
}

// A caller that cancels just as it gets its slot must not keep the slot.
func TestGivingUpWhileASlotBecomesFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &limiter{max: 1, waitLimit: &WaitLimit{max: -1}}
		for range 100 {
			require.True(t, l.tryAcquire(1))
			ctx, giveUp := context.WithCancel(t.Context())
			go func() {
				if l.acquire(ctx, 1) == nil {
					l.release(1)
				}
			}()
			synctest.Wait()
			giveUp()
			l.release(1)
			synctest.Wait()
		}
	})
}
