package persistent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAMeasurementCoversABurstAndTheGapAfterIt(t *testing.T) {
	var s sizing
	s.recordJoin(0, 500*time.Millisecond, true)

	require.False(t, s.hasMeasurement(120*time.Millisecond), "only the burst")
	require.True(t, s.hasMeasurement(560*time.Millisecond))
}
