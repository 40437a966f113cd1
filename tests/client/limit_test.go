package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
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

func TestCallsOverTheLimitWaitInLine(t *testing.T) {
	var order []string
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			time.Sleep(time.Second)
			order = append(order, string(f.Body))
			p.Send(messages.Pong, f.ID, "")
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		var group sync.WaitGroup
		for i := range 5 {
			group.Go(func() {
				_, err := c.Call(t.Context(), messages.Raw(messages.Ping, fmt.Appendf(nil, "%d", i)))
				require.NoError(t, err)
			})
			synctest.Wait()
		}
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		_, err := c.Call(ctx, messages.Raw(messages.WriteEvents, nil))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.False(t, eventstore.MaybeApplied(err), "the call was never sent")
		group.Wait()
		require.Equal(t, []string{"0", "1", "2", "3", "4"}, order)
	}, eventstore.WithMaxInFlight(1))
}

func sized(n int) []eventstore.EventData {
	return []eventstore.EventData{{Type: "t", Data: make([]byte, n-1)}}
}

// When the limit of bytes in flight is reached, appends wait in their order. Reads do not wait.
func TestAppendsWaitForBytesInFlightAndReadsDoNot(t *testing.T) {
	var held []messages.ID
	serve := func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			if f.Command == messages.WriteEvents {
				held = append(held, f.ID)
				return true
			}
			if string(f.Body) == "release" {
				for _, id := range held {
					stored(p, id)
				}
				held = nil
			}
			p.Send(messages.Pong, f.ID, "")
			return true
		})
	}
	play(t, serve, func(t *testing.T, c *eventstore.Client) {
		done := make(chan int, 4)
		write := func(n int) {
			go func() {
				_, err := c.Append(t.Context(), "s", eventstore.Any, sized(n))
				if err != nil {
					t.Error(err)
				}
				done <- n
			}()
			synctest.Wait()
		}
		write(600)
		write(500) // over the limit together with the first
		write(10)  // waits for the second
		require.Empty(t, done)
		s := c.Stats()
		require.EqualValues(t, 1, s.InFlight)
		require.EqualValues(t, 600, s.InFlightBytes)
		require.EqualValues(t, 2, s.Queued)
		require.NoError(t, c.Ping(t.Context()), "reads do not wait for appends")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.Append(ctx, "s", eventstore.Any, sized(20))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.EqualValues(t, 2, c.Stats().Queued)
		release := func() {
			require.NoError(t, ignore(c.Call(t.Context(), messages.Raw(messages.Ping, []byte("release")))))
			synctest.Wait()
		}
		release()
		require.Equal(t, 600, <-done)
		require.EqualValues(t, 510, c.Stats().InFlightBytes)
		release()
		require.Len(t, done, 2)
		require.Zero(t, c.Stats().InFlightBytes)
	}, eventstore.WithMaxInFlightBytes(1000))
}

// An append that is larger than the limit is sent when no other append is in flight.
func TestAppendOverTheLimitIsSentAlone(t *testing.T) {
	c := embedded(t, eventstore.WithMaxInFlightBytes(1000))
	p := c.AppendAsync(t.Context(), "s", eventstore.Any, sized(100))
	_, err := c.Append(t.Context(), "s", eventstore.Any, sized(5000))
	require.NoError(t, err)
	_, err = p.Wait(t.Context())
	require.NoError(t, err)
	require.Zero(t, c.Stats().InFlightBytes)
	require.Zero(t, c.Stats().InFlight)
}

func TestAFullQueueIsAnError(t *testing.T) {
	play(t, scripted.Drain, func(t *testing.T, c *eventstore.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for range 3 { // one is in flight, and two wait
			go func() { _ = c.Ping(ctx) }()
		}
		synctest.Wait()
		require.EqualValues(t, 2, c.Stats().Queued)
		for _, err := range []error{
			c.Ping(ctx),
			func() error { _, err := c.Append(ctx, "s", eventstore.Any, numbered(1)); return err }(),
			func() error {
				_, err := c.AppendAsync(ctx, "s", eventstore.Any, numbered(1)).Wait(ctx)
				return err
			}(),
		} {
			require.ErrorIs(t, err, eventstore.ErrQueueFull)
			require.True(t, eventstore.Retryable(err))
			require.False(t, eventstore.MaybeApplied(err))
		}
		<-ctx.Done()
		synctest.Wait()
		require.Zero(t, c.Stats().Queued)
		require.Zero(t, c.Stats().InFlightBytes)
	}, eventstore.WithMaxInFlight(1), eventstore.WithQueue(2))
}

// Without a connection, WithQueue limits the calls that were never sent. Calls that were sent before can always wait.
func TestQueueLimitWithoutAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &line{Network: memnet.New()}
		srv, err := server.Start(server.Config{Listen: l.Listen})
		require.NoError(t, err)
		c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(l.Dial), eventstore.WithQueue(1))
		require.NoError(t, err)
		l.refuse = errors.New("no server")
		l.cut()
		synctest.Wait()
		first := make(chan error, 1)
		go func() { first <- c.Ping(t.Context()) }()
		synctest.Wait()
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrQueueFull)
		l.mu.Lock()
		l.refuse = nil
		l.mu.Unlock()
		require.NoError(t, <-first)
		require.NoError(t, c.Ping(t.Context()))
		require.Zero(t, c.Stats().Queued)
		require.NoError(t, c.Close())
		require.NoError(t, srv.Close())
	})
}
