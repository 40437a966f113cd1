package pause_test

import (
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

func TestEndlessWaitsGoOnAfterStop(t *testing.T) {
	waits := pause.Endless(backoff.WithMaxRetries(backoff.NewConstantBackOff(time.Second), 2))
	require.Equal(t, time.Second, waits.NextBackOff())
	require.Equal(t, time.Second, waits.NextBackOff())
	for range 100 {
		require.Positive(t, waits.NextBackOff())
	}
}
