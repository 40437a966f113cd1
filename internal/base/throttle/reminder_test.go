package throttle_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/throttle"
)

func TestReminder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r throttle.Reminder
		startedAt := time.Now()
		var reported []time.Duration
		for time.Since(startedAt) < 5*time.Hour {
			due, since := r.Due()
			require.Equal(t, startedAt, since)
			if due {
				reported = append(reported, time.Since(startedAt))
			}
			time.Sleep(time.Minute)
		}
		minutes := make([]int, len(reported))
		for i, d := range reported {
			minutes[i] = int(d.Minutes())
		}
		require.Equal(t, []int{0, 1, 3, 7, 15, 31, 63, 123, 183, 243}, minutes)

		since, due := r.Over()
		require.True(t, due)
		require.Equal(t, startedAt, since)
		_, due = r.Over()
		require.False(t, due)
		time.Sleep(time.Minute)
		due, since = r.Due()
		require.True(t, due, "the next problem is logged at once")
		require.Equal(t, time.Now(), since)
	})
}

// A handler fails for every second event. That is logged as rarely as a problem that lasts.
func TestReminderOfAProblemThatComesAndGoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r throttle.Reminder
		startedAt, problems, ends := time.Now(), 0, 0
		for time.Since(startedAt) < time.Hour {
			if due, _ := r.Due(); due {
				problems++
			}
			time.Sleep(500 * time.Millisecond)
			if _, due := r.Over(); due {
				ends++
			}
			time.Sleep(500 * time.Millisecond)
		}
		require.Equal(t, 6, problems, "after 0, 1, 3, 7, 15 and 31 minutes")
		require.Equal(t, 5, ends)
	})
}
