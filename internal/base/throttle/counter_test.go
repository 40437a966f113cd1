package throttle

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// TestCounterPauses checks when something that happens ten times in a second is logged.
func TestCounterPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w Counter
		happens := func(during time.Duration) (logged []int) {
			for range during / (100 * time.Millisecond) {
				if times, due := w.Happened(); due {
					logged = append(logged, times)
				}
				time.Sleep(100 * time.Millisecond)
			}
			return logged
		}
		require.Equal(t, []int{1, 10, 20, 40}, happens(8*time.Second))
		require.Len(t, happens(2*time.Hour), 7+10)
		time.Sleep(time.Hour)
		require.Len(t, happens(2*time.Second), 2, "the pauses are short again")
	})
}
