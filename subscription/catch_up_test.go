package subscription

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestCatchUpTarget(t *testing.T) {
	const fast, slow = time.Millisecond, time.Second
	target := eventstore.After(20)
	before, past := eventstore.At(15), eventstore.At(21)

	tests := []struct {
		name               string
		target, next       eventstore.Checkpoint
		roundTrip, age     time.Duration
		isReached, isStale bool
	}{
		{"not passed", target, before, fast, 0, false, false},
		{"passed in time", target, past, fast, time.Second - 1, true, false},
		{"passed too late", target, past, fast, time.Second, false, true},
		{"expired but not passed", target, before, fast, time.Hour, false, false},
		{"a slow link has more time", target, past, slow, 9 * time.Second, true, false},
		{"the request has just failed", noTarget, past, fast, 0, false, false},
		{"the request failed a while ago", noTarget, past, fast, time.Second, false, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			now := time.Now()
			c := newCatchUp(tt.next, eventstore.After(10), now)
			c.setTarget(tt.target, now, tt.roundTrip)

			require.Equal(t, tt.isReached, c.hasReachedTarget(now.Add(tt.age)))
			require.Equal(t, tt.isStale, c.isTargetStale(now.Add(tt.age)))
		})
	}
}

func TestANewCatchUpHasNoTargetAndMayRecheck(t *testing.T) {
	now := time.Now()
	c := newCatchUp(eventstore.At(11), eventstore.After(10), now)
	require.True(t, c.hasReachedConfirmedEnd())
	require.False(t, c.hasReachedTarget(now))
	require.True(t, c.isTargetStale(now))

	require.False(t, c.hasUsedRecheck())
	c.scheduleRecheck(now)
	require.True(t, c.hasUsedRecheck())
	require.Equal(t, now.Add(recheckDelay), c.recheckAt)
}

func TestEndOfPage(t *testing.T) {
	at := func(n int64) eventstore.Checkpoint {
		return eventstore.AtPosition(eventstore.Position{Commit: n, Prepare: n})
	}
	confirmed := eventstore.AfterPosition(eventstore.Position{Commit: 500, Prepare: 500})

	tests := []struct {
		name       string
		next       eventstore.Checkpoint
		isFiltered bool
		want       eventstore.Checkpoint
	}{
		{"a stream", eventstore.At(8), false, eventstore.After(7)},
		{"an empty stream", eventstore.At(0), false, eventstore.Start},
		{"$all", at(300), false, eventstore.Start},
		{"$all with a filter", at(300), true, at(300)},
		{"past the confirmed end", at(700), true, confirmed},
	}
	for _, tt := range tests {
		c := newCatchUp(eventstore.Start, confirmed, time.Now())
		require.Equal(t, tt.want, c.endOfPage(&eventstore.Page{Next: tt.next}, tt.isFiltered), tt.name)
	}
}
