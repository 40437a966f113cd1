package persistent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestStallWatchReportsEachStallOnce(t *testing.T) {
	const stallAfter = 10 * time.Second
	start := time.Unix(1000, 0)
	stall := func(w *stallWatch) { w.check(start.Add(stallAfter), stallAfter, true) }

	for _, test := range []struct {
		name      string
		before    func(*stallWatch)
		at        time.Duration
		isBlocked bool
		want      stallStatus
		nextCheck time.Duration
	}{
		{"too early", nil, 4 * time.Second, true, stallStatus{idle: 4 * time.Second}, 6 * time.Second},
		{"not blocked", nil, time.Minute, false, stallStatus{idle: time.Minute}, 1},
		{"due", nil, stallAfter, true, stallStatus{stallAfter, true, true}, stallRecheckInterval},
		{"still stalled", stall, time.Minute, true, stallStatus{time.Minute, true, false}, stallRecheckInterval},
		{"stalled again", func(w *stallWatch) {
			stall(w)
			w.restart(start.Add(time.Minute - stallAfter))
		}, time.Minute, true, stallStatus{stallAfter, true, true}, stallRecheckInterval},
		{"untimed progress", func(w *stallWatch) {
			stall(w)
			w.recordUntimedProgress()
		}, time.Minute, true, stallStatus{}, stallAfter},
	} {
		t.Run(test.name, func(t *testing.T) {
			var w stallWatch
			w.restart(start)
			if test.before != nil {
				test.before(&w)
			}

			now := start.Add(test.at)
			require.Equal(t, test.want, w.check(now, stallAfter, test.isBlocked))
			require.Equal(t, test.nextCheck, w.nextCheck(now, stallAfter))
		})
	}
}
