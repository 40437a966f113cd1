package runner

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

type deadlockError struct{}

func (deadlockError) Error() string    { return "deadlock detected" }
func (deadlockError) SQLState() string { return "40P01" }

// On Windows, the clock often does not move during a small transaction.
func TestFrequentDeadlocksKeepTransactionsSmallWithACoarseClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		size := txSize{maxEvents: 100, time: time.Second, safeTime: time.Second}
		for range 2 {
			size.recordFailure(deadlockError{}, time.Second)
			size.adapt(1, 0)
		}
		require.Equal(t, 1, size.events)
	})
}
