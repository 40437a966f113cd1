package subscription_test

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/subscription"
)

// hideIndex makes the server deny that it has $idx-ce-a for a while, in its replies to one command.
func hideIndex(srv *eventstoretest.Server, in messages.Command, d time.Duration) (rejections *atomic.Int32) {
	rejections, until := new(atomic.Int32), time.Now().Add(d)
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command != in || !bytes.Contains(f.Body, []byte("$idx-ce-a")) || time.Now().After(until) {
			return eventstoretest.Pass
		}
		rejections.Add(1)
		return eventstoretest.Replace(f.Command, bytes.ReplaceAll(f.Body, []byte("$idx-ce-a"), []byte("$idx-none")))
	})
	return rejections
}

func TestAnIndexIsWaitedForAfterARestart(t *testing.T) {
	t.Setenv(string(testenv.GRPC), "26.1")
	cfg := subscription.Config{Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("$idx-ce-a")}
	for _, command := range []messages.Command{messages.FilteredSubscribeToStream, messages.FilteredReadAllEventsForward} {
		for _, missing := range []time.Duration{5 * time.Second, 15 * time.Second, time.Hour} {
			bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				sub, err := subscription.Open(ctx, c, cfg)
				require.NoError(t, err)
				defer func() { _ = sub.Close() }()
				write(t, c, "a-1", 0, 1)
				_, err = sub.Recv(ctx)
				require.NoError(t, err)

				for number := 1; number < 3; number++ { // each restart has the whole time
					srv.Cut()
					rejections := hideIndex(srv, command, missing)
					write(t, c, "a-1", number, 1)
					e, err := sub.Recv(ctx)
					require.Positive(t, rejections.Load())
					if missing == time.Hour {
						require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
						require.ErrorContains(t, err, "missing for 20s")
						return
					}
					require.NoError(t, err)
					require.EqualValues(t, number, e.Event.Number)
				}
			})
		}
	}
}

func TestOpenWaitsForAnIndexOnlyAtAPosition(t *testing.T) {
	t.Setenv(string(testenv.GRPC), "26.1")
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, "a-1", 0, 1)
		last, err := c.LastEvent(t.Context(), eventstore.AllStreams)
		require.NoError(t, err)
		open := func(from eventstore.Checkpoint, limit time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			sub, err := subscription.Open(ctx, c, subscription.Config{Stream: eventstore.AllStreams, From: from, Where: eventstore.StreamPrefix("$idx-ce-a")})
			if err != nil {
				return err
			}
			return sub.Close()
		}
		rejections := hideIndex(srv, messages.FilteredSubscribeToStream, 40*time.Second)
		require.ErrorIs(t, open(eventstore.Start, time.Minute), eventstore.ErrStreamNotFound)
		require.ErrorIs(t, open(eventstore.End, time.Minute), eventstore.ErrStreamNotFound)
		require.EqualValues(t, 2, rejections.Load())

		err = open(last.Checkpoint(), time.Second)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, open(last.Checkpoint(), time.Minute), "missing for 20s")
		require.NoError(t, open(last.Checkpoint(), time.Minute))
	})
}
