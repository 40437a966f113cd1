package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

func TestAContextThatHasEndedSendsNothing(t *testing.T) {
	c := embedded(t)
	cause := errors.New("the user went away")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	_, err := c.Append(ctx, "s", eventstore.Any, numbered(1))
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, cause)
	require.False(t, eventstore.MaybeApplied(err))
	_, err = c.ReadEvent(t.Context(), "s", eventstore.Start)
	require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
}

// The server is never ready. The call ends exactly with its context, and the error also contains the reason of the
// retries. Nothing was applied.
func TestACallEndsWithItsContextWhateverTheServerSays(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			p.SendRequest(f.ID, messages.Of(messages.NotHandled, &pb.NotHandled{}))
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), 1050*time.Millisecond)
		defer cancel()
		start := time.Now()
		_, err := c.Append(ctx, "s", eventstore.NoStream, numbered(1))
		require.Equal(t, 1050*time.Millisecond, time.Since(start))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, eventstore.ErrNotReady)
		require.False(t, eventstore.MaybeApplied(err))
	})
}

// The reply to the first attempt arrives after its timeout. The client discards it and uses that of the second attempt.
func TestLateReplyIsDiscarded(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		var first messages.ID
		alive(p, func(f messages.Frame) bool {
			if first == (messages.ID{}) {
				first = f.ID
				return true
			}
			p.SendRequest(first, &messages.AppendCompleted{Result: messages.WrongExpectedVersion})
			stored(p, f.ID)
			stored(p, f.ID) // twice
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
		require.NoError(t, err)
	})
}
