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

func TestRetrierGivesUp(t *testing.T) {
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
			r := newRetrier(slog.New(slog.DiscardHandler), "s")
			require.Equal(t, tt.first, r.isTemporary(tt.err), tt.name)
			r.recordFailure(t.Context(), tt.err)

			time.Sleep(time.Hour)
			require.Equal(t, tt.late, r.isTemporary(tt.err), tt.name)

			r.recordSuccess()
			require.Equal(t, tt.first, r.isTemporary(tt.err), "%s: a success begins a new series", tt.name)
		})
	}
}

func TestRetrierLogsASeriesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		r := newRetrier(slog.New(slog.NewTextHandler(&log, nil)), "s")
		r.recordSuccess()
		require.Empty(t, log.String())

		require.True(t, r.recordFailure(t.Context(), eventstore.ErrNotAuthenticated))
		require.False(t, r.recordFailure(t.Context(), eventstore.ErrNotAuthenticated))
		time.Sleep(time.Minute) // the end of a shorter series is not logged
		r.recordSuccess()
		require.Equal(t, 1, strings.Count(log.String(), "subscription failed, retrying"))
		require.Equal(t, 1, strings.Count(log.String(), "subscription recovered"))

		require.True(t, r.recordFailure(t.Context(), eventstore.ErrNotAuthenticated))
	})
}
