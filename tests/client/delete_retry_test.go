package client_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// The stream is at version 2. A frame of the first attempt is lost, and another client appends before the retry.
func TestARefusedRetryDoesNotHideAnAppliedDelete(t *testing.T) {
	for name, tt := range map[string]struct {
		lost         messages.Command
		expected     eventstore.ExpectedVersion
		hard         bool
		maybeApplied bool
	}{
		"applied":                   {lost: messages.DeleteStreamCompleted, expected: 2, maybeApplied: true},
		"never arrived":             {lost: messages.DeleteStream, expected: 2},
		"refused as outdated":       {lost: messages.DeleteStreamCompleted, expected: 1},
		"refused as beyond the end": {lost: messages.DeleteStreamCompleted, expected: 7},
		"refused with NoStream":     {lost: messages.DeleteStreamCompleted, expected: eventstore.NoStream},
		"hard, never arrived":       {lost: messages.DeleteStream, expected: 2, hard: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, eventstoretest.InMemory())
				c := srv.Client(t)
				fillAndAppendLater(t, srv)
				dropFirst(srv, tt.lost)

				call := c.Delete
				if tt.hard {
					call = c.HardDelete
				}
				_, err := call(t.Context(), "s", tt.expected)

				require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
				require.Equal(t, tt.maybeApplied, eventstore.MaybeApplied(err), err)
			})
		})
	}
}

func TestAnUnhandledRetryDoesNotHideAnAppliedDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := srv.Client(t, eventstore.WithBackoff(func() backoff.BackOff { return backoff.WithMaxRetries(minute(), 1) }))
		fillAndAppendLater(t, srv)
		var hasReplied atomic.Bool
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			switch {
			case f.Command == messages.DeleteStreamCompleted:
				hasReplied.Store(true)
				return eventstoretest.Drop
			case f.Command == messages.DeleteStream && hasReplied.Load():
				return eventstoretest.TooBusy()
			}
			return eventstoretest.Pass
		})

		_, err := c.Delete(t.Context(), "s", 2)

		require.ErrorIs(t, err, eventstore.ErrBusy)
		require.True(t, eventstore.MaybeApplied(err), err)
	})
}

// fillAndAppendLater appends three events to the stream s, and one more after a second.
func fillAndAppendLater(t *testing.T, srv *eventstoretest.Server) {
	t.Helper()
	writer := srv.Client(t)
	_, err := writer.Append(t.Context(), "s", eventstore.NoStream, numbered(3))
	require.NoError(t, err)

	time.AfterFunc(time.Second, func() {
		_, err := writer.Append(t.Context(), "s", eventstore.Any, numbered(1))
		assert.NoError(t, err)
	})
}
