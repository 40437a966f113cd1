package lease

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A machine is suspended for an hour. Its timers go on where they stopped, and only the wall clock shows the hour.
func TestASuspendedMachineRenewsItsLeaseAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var suspended atomic.Int64
		now := func() time.Time { return time.Now().Add(time.Duration(suspended.Load())) }
		start := time.Now()
		require.NoError(t, waitAwake(t.Context(), 5*time.Second, now))
		require.Equal(t, 5*time.Second, time.Since(start))

		start = time.Now()
		time.AfterFunc(1500*time.Millisecond, func() { suspended.Store(int64(time.Hour)) })
		require.NoError(t, waitAwake(t.Context(), 5*time.Second, now))
		require.Equal(t, 2*time.Second, time.Since(start))

		time.AfterFunc(500*time.Millisecond, func() { suspended.Store(-int64(time.Hour)) })
		start = time.Now()
		require.NoError(t, waitAwake(t.Context(), 5*time.Second, now))
		require.Equal(t, 5*time.Second, time.Since(start), "a clock that is set back changes nothing")
	})
}
