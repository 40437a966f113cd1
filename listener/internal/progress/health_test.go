package progress

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/subscription"
)

type liveSource struct {
	settings.Source

	buffered int
}

func (s liveSource) Stats() subscription.Stats {
	return subscription.Stats{Live: true, Buffered: s.buffered}
}

func TestALookBetweenTwoEventsDoesNotEndTheTrend(t *testing.T) {
	tracker := &Tracker{sub: liveSource{buffered: 3}, backlog: backlog{isBusy: true, oldest: time.Now().Add(-time.Minute)}}
	tracker.recordTrend()
	tracker.RecordTaken(0, nil)
	tracker.recordTrend()
	require.Len(t, tracker.trend, 2)

	tracker.sub = liveSource{buffered: 0}
	tracker.recordTrend()
	require.Empty(t, tracker.trend)
}
