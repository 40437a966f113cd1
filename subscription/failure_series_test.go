package subscription

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/messages"
)

func TestFailureSeriesGivesUp(t *testing.T) {
	tests := []struct {
		name        string
		err         error
		first, late bool // whether the error counts as temporary at first, and after an hour
	}{
		{"a failed read", &eventstore.ServerError{Command: messages.ReadStreamEventsForward}, true, true},
		{"rejected credentials", eventstore.ErrNotAuthenticated, true, false},
		{"denied access", eventstore.ErrAccessDenied, false, false},
	}
	for _, tt := range tests {
		synctest.Test(t, func(t *testing.T) {
			f := failureSeries{logger: slog.New(slog.DiscardHandler), stream: "s"}
			require.Equal(t, tt.first, f.policy.ShouldRetry(tt.err), tt.name)
			f.add(t.Context(), tt.err)

			time.Sleep(time.Hour)
			require.Equal(t, tt.late, f.policy.ShouldRetry(tt.err), tt.name)

			f.finish()
			require.Equal(t, tt.first, f.policy.ShouldRetry(tt.err), "%s: a success begins a new series", tt.name)
		})
	}
}

func TestFailureSeriesIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		f := failureSeries{logger: slog.New(slog.NewTextHandler(&log, nil)), stream: "s"}

		require.True(t, f.add(t.Context(), eventstore.ErrNotAuthenticated))
		require.False(t, f.add(t.Context(), eventstore.ErrNotAuthenticated))
		time.Sleep(time.Minute) // the end of a shorter series is not logged
		f.finish()
		require.Equal(t, 1, strings.Count(log.String(), "subscription failed, retrying"))
		require.Equal(t, 1, strings.Count(log.String(), "subscription recovered"))

		require.True(t, f.add(t.Context(), eventstore.ErrNotAuthenticated))
	})
}
