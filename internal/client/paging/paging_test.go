package paging

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

func TestTheSizeOfTheNextPage(t *testing.T) {
	for name, tt := range map[string]struct {
		last sample
		want int64
	}{
		"fast":                     {sample{count: 500, eventBytes: 300, mayGrow: true}, MaxCount},
		"after the first 40":       {sample{count: 40, eventBytes: 300, mayGrow: true}, 640},
		"large events":             {sample{count: 500, eventBytes: 4 << 10, mayGrow: true}, 1024},
		"one event exceeds a page": {sample{count: 500, eventBytes: 15 << 20, mayGrow: true}, 1},
		"a slow network":           {sample{count: 500, eventBytes: 300, eventTime: time.Millisecond, mayGrow: true}, 1000},
		"a slow caller":            {sample{count: 4096, eventBytes: 300, eventTime: 10 * time.Millisecond, mayGrow: true}, UsualCount},
		"a second of latency":      {sample{count: 40, eventBytes: 300, eventTime: time.Second / 40, mayGrow: true}, 80},
		"after shrinking":          {sample{count: 10, eventBytes: 300}, 10},
	} {
		require.Equal(t, tt.want, tt.last.nextCount(UsualCount, MaxCount), name)
	}
}

func TestAPageThatHasGrownShrinksQuickly(t *testing.T) {
	q := &request{plan: plan{count: MaxCount}, shared: NewShared(new(transport.Transport))}
	q.encode(&Query{Stream: "s"})
	var counts []int32
	for q.Shrink(conn.ErrAnswerTooLarge, 1) {
		counts = append(counts, *q.size)
	}
	require.Equal(t, []int32{40, 10, 2, 1}, counts)
}

func TestEachLostConnectionNarrowsTheWindowOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewShared(new(transport.Transport))
		require.EqualValues(t, 4<<10, s.eventCost(300))
		require.EqualValues(t, 5000, s.eventCost(5000))
		for i, want := range []int64{16 << 10, 64 << 10, 256 << 10, 256 << 10} {
			s.recordLoss(int64(i + 1))
			s.recordLoss(int64(i + 1))
			time.Sleep(lossTime)
			require.Equal(t, want, s.eventCost(300))
		}
		time.Sleep(time.Second)
		require.EqualValues(t, 4<<10, s.eventCost(300))
	})
}

// The first events of a category can be small, and later ones so large that the server closes the connection before the reply.
func TestASinglePageKeepsItsSizeThroughSomeLosses(t *testing.T) {
	q := &request{plan: plan{count: 500}, at: Location{Count: 500}, isChosen: true}
	q.encode(&Query{Stream: "s"})
	for range 7 {
		require.False(t, q.Shrink(conn.ErrLost, 1))
	}
	require.True(t, q.Shrink(conn.ErrLost, 1))
	require.EqualValues(t, 250, *q.size)
}
