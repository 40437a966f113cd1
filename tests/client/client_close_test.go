package client_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

func TestEverythingFailsOnceClosed(t *testing.T) {
	c := embedded(t)
	require.Equal(t, eventstore.Connected, c.State().Phase)
	require.True(t, strings.HasPrefix(c.State().String(), "connected to "))
	require.NoError(t, c.Close())
	require.NoError(t, c.Close(), "Close can be called twice")
	require.Equal(t, eventstore.Closed, c.State().Phase)
	_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
	require.ErrorIs(t, err, eventstore.ErrClosed)
	require.False(t, eventstore.MaybeApplied(err))
	require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrClosed)
	_, err = private.Session(c).Open(t.Context(), messages.Raw(messages.SubscribeToStream, nil), transport.Window{Frames: 1, Bytes: 1})
	require.ErrorIs(t, err, eventstore.ErrClosed)
	require.NoError(t, c.Shutdown(t.Context()))
}

// Close ends calls that are sent, calls that wait for a connection, and calls that pause before a retry.
func TestCloseEndsEveryCall(t *testing.T) {
	states := map[string]func(p *scripted.Peer){
		"sent":               scripted.Drain,
		"without connection": func(p *scripted.Peer) { p.Want(messages.ReadEvent) },
		"waiting for a pause": func(p *scripted.Peer) {
			alive(p, func(f messages.Frame) bool {
				p.SendRequest(f.ID, messages.Of(messages.NotHandled, &pb.NotHandled{}))
				return true
			})
		},
	}
	for name, serve := range states {
		t.Run(name, func(t *testing.T) {
			play(t, serve, func(t *testing.T, c *eventstore.Client) {
				var group sync.WaitGroup
				for range 10 {
					group.Go(func() {
						_, err := c.ReadEvent(t.Context(), "s", eventstore.Start)
						require.ErrorIs(t, err, eventstore.ErrClosed)
					})
				}
				synctest.Wait()
				require.NoError(t, c.Close())
				group.Wait()
			})
		})
	}
}

func TestShutdownLetsCallsFinish(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		f := p.Want(messages.WriteEvents)
		time.Sleep(time.Second)
		stored(p, f.ID)
		scripted.Drain(p)
	}, func(t *testing.T, c *eventstore.Client) {
		var group sync.WaitGroup
		group.Go(func() {
			_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
			require.NoError(t, err)
		})
		synctest.Wait()
		start := time.Now()
		require.NoError(t, c.Shutdown(t.Context()))
		require.Equal(t, time.Second, time.Since(start))
		group.Wait()
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrClosed)
	})
}

// Shutdown waits for appends in flight, also when Wait was not called.
func TestShutdownWaitsForPendingWrites(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			time.Sleep(3 * time.Second)
			stored(p, f.ID)
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		begun := time.Now()
		p := c.AppendAsync(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, c.Shutdown(t.Context()))
		require.Equal(t, 3*time.Second, time.Since(begun))
		_, err := p.Wait(t.Context())
		require.NoError(t, err)
		_, err = c.AppendAsync(t.Context(), "s", eventstore.Any, numbered(1)).Wait(t.Context())
		require.ErrorIs(t, err, eventstore.ErrClosed)
	})
}

func TestShutdownClosesTheClientWhenItsContextEnds(t *testing.T) {
	play(t, scripted.Drain, func(t *testing.T, c *eventstore.Client) {
		var group sync.WaitGroup
		group.Go(func() {
			_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
			require.ErrorIs(t, err, eventstore.ErrClosed)
			require.True(t, eventstore.MaybeApplied(err))
		})
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, c.Shutdown(ctx), context.DeadlineExceeded)
		group.Wait()
	})
}
