package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// The context of Wait ends only the wait. The context of AppendAsync ends the append.
func TestContextsOfAsyncAppendAndWait(t *testing.T) {
	silent := make(chan messages.ID, 10)
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			if f.Command == messages.WriteEvents {
				silent <- f.ID
				if f.Body[2] == 'b' { // the stream's name
					time.Sleep(2 * time.Second)
					stored(p, f.ID)
				}
			}
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		ctx, cancel := context.WithCancelCause(t.Context())
		p := c.AppendAsync(ctx, "a", eventstore.Any, numbered(1))
		<-silent
		begun := time.Now()
		short, end := context.WithTimeout(t.Context(), time.Second)
		defer end()
		_, err := p.Wait(short)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.True(t, eventstore.MaybeApplied(err))
		require.Equal(t, time.Second, time.Since(begun))
		why := errors.New("no longer wanted")
		cancel(why)
		_, err = p.Wait(t.Context())
		require.ErrorIs(t, err, why)
		require.True(t, eventstore.MaybeApplied(err))
		require.Equal(t, time.Second, time.Since(begun))

		p = c.AppendAsync(t.Context(), "b", eventstore.Any, numbered(1))
		_, err = p.Wait(short)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = p.Wait(t.Context())
		require.NoError(t, err, "the append continued")
	})
}

// While there is no connection, a pending append ends with its context, also when Wait was not called. Then another
// append can be in flight.
func TestCancelledAsyncAppendLeavesTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &line{Network: memnet.New()}
		srv, err := server.Start(server.Config{Listen: l.Listen})
		require.NoError(t, err)
		c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(l.Dial), eventstore.WithMaxInFlight(1))
		require.NoError(t, err)
		require.NoError(t, srv.Close())
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		first := c.AppendAsync(ctx, "s", eventstore.Any, numbered(1))
		begun := time.Now()
		longer, cancelLonger := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancelLonger()
		second := c.AppendAsync(longer, "s", eventstore.Any, numbered(1))
		require.Equal(t, time.Minute, time.Since(begun), "the second append waits until the first has ended")
		_, err = second.Wait(t.Context())
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.False(t, eventstore.MaybeApplied(err))
		require.Equal(t, 2*time.Minute, time.Since(begun))
		_, err = first.Wait(t.Context())
		require.ErrorIs(t, err, context.DeadlineExceeded)

		third := c.AppendAsync(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, c.Close())
		_, err = third.Wait(t.Context())
		require.ErrorIs(t, err, eventstore.ErrClosed)
	})
}
