package client_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/subscription"
)

// The event takes half a minute to arrive, which is longer than the heartbeats of both sides and both protocols allow.
func TestALargeEventArrivesOverASlowLink(t *testing.T) {
	for name, url := range map[string]func(*eventstoretest.Server) string{"TCP": (*eventstoretest.Server).URL, "gRPC": (*eventstoretest.Server).GRPCURL} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const size = 900_000
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
				defer cancel()
				srv := eventstoretest.Run(t, eventstoretest.InMemory())
				// Over gRPC, a read shares the link with the subscription, which reads the last event of a quiet stream.
				c, err := eventstore.Connect(ctx, url(srv), eventstore.WithDialer(srv.Dial), eventstore.WithTimeout(2*time.Minute))
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()
				live, err := subscription.Open(ctx, c, subscription.Config{Stream: "s", From: eventstore.End})
				require.NoError(t, err)
				defer func() { require.NoError(t, live.Close()) }()
				srv.SlowReads(size / 30)
				defer srv.SlowReads(0)
				// A large append over gRPC would wait for the link with a mutex held, which stops virtual time.
				_, err = srv.Client(t, eventstore.WithTimeout(time.Minute)).Append(ctx, "s", eventstore.NoStream, large(size))
				require.NoError(t, err)

				e, err := live.Recv(ctx)
				require.NoError(t, err)
				require.Len(t, e.Event.Data, size)
				e, err = c.LastEvent(ctx, "s")
				require.NoError(t, err)
				require.Len(t, e.Event.Data, size)

				settings := persistent.DefaultSettings()
				settings.MessageTimeout = 2 * time.Minute
				worker, err := persistent.CreateAndJoin(ctx, c, persistent.Config{Stream: "s", Group: "g"}, settings)
				require.NoError(t, err)
				defer func() { _ = worker.Close() }()
				m, err := worker.Recv(ctx)
				require.NoError(t, err)
				require.Len(t, m.Event.Data, size)
				require.Zero(t, m.Retries)
				require.Zero(t, c.Stats().Reconnects)
			})
		})
	}
}
