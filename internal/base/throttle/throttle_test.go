package throttle_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/throttle"
)

func TestLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := throttle.NewLimiter(2, time.Minute)
		require.True(t, l.Allow("a"))
		time.Sleep(time.Minute - 1)
		require.True(t, l.Allow("a"))
		for range 3 {
			require.False(t, l.Allow("a"))
		}
		require.True(t, l.Allow("b"), "each key has its own limit")

		time.Sleep(time.Nanosecond) // the interval began with the first message, and later ones do not extend it
		for _, want := range []int{3, 0} {
			allowed, dropped := l.Count("a")
			require.True(t, allowed)
			require.Equal(t, want, dropped)
		}
		require.False(t, l.Allow("a"))
	})
}
