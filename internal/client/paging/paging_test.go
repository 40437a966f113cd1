package paging

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

func newTestRequest(count int32, fixed bool) *request {
	q := &request{t: new(transport.Transport), fixed: fixed}
	q.encode(&Query{Stream: "s"}, count)
	return q
}

func TestPagesGrowOnlyWhileTheyAreFast(t *testing.T) {
	for name, tt := range map[string]struct {
		eventBytes        int
		arrival, handling time.Duration // of 500 events
		want              int32
	}{
		"fast":           {eventBytes: 300, want: MaxCount},
		"large events":   {eventBytes: 4 << 10, want: 1024},
		"a slow network": {eventBytes: 300, arrival: time.Second / 2, want: 1000},
		"a slow caller":  {eventBytes: 300, handling: 5 * time.Second, want: UsualCount},
	} {
		s := sizer{usual: UsualCount}
		s.arrived(newTestRequest(500, false), 500, 500*tt.eventBytes, tt.arrival, 7*time.Second)
		s.handled(500, tt.handling)
		require.Equal(t, tt.want, s.count(true), name)
		s.fixed = true
		require.EqualValues(t, UsualCount, s.count(true), name)
	}
}

func TestAPageThatHasGrownShrinksQuickly(t *testing.T) {
	q := newTestRequest(MaxCount, false)
	var counts []int32
	for q.Shrink(conn.ErrAnswerTooLarge) {
		counts = append(counts, q.count())
	}
	require.Equal(t, []int32{40, 10, 2, 1}, counts)
}

// The first events of a page can be small, and the later ones so large that the server closes the connection.
func TestAWholePageIsNotRepeatedForever(t *testing.T) {
	q := newTestRequest(500, true)
	q.repeats = 2
	for _, repeats := range []bool{true, true, false} {
		require.False(t, q.Shrink(conn.ErrLost))
		require.True(t, q.Shrink(conn.ErrLost))
		require.EqualValues(t, 250, q.count())
		require.Equal(t, repeats, q.Repeat(1000))
	}
}
