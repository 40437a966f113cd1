package subscription_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// An operation is the Recv of an event that has already arrived, in a page or as a live event.
func BenchmarkRecvFromMemory(b *testing.B) {
	const events = 4000
	srv, err := server.Start(server.Config{})
	require.NoError(b, err)
	defer func() { require.NoError(b, srv.Close()) }()
	c, err := eventstore.Connect(b.Context(), srv.AdminURL())
	require.NoError(b, err)
	defer func() { require.NoError(b, c.Close()) }()

	batch := slices.Repeat([]eventstore.EventData{{Type: "t", Data: make([]byte, 64)}}, events)
	appendBatch := func(stream string) {
		_, err := c.Append(b.Context(), stream, eventstore.Any, batch)
		require.NoError(b, err)
	}
	appendBatch("page")

	// run times only the calls of Recv after the first. prepare returns when their events have arrived or are stored.
	run := func(cfg subscription.Config, prepare func(*subscription.Subscription)) {
		b.Run(cfg.Stream, func(b *testing.B) {
			b.ReportAllocs()
			for left := b.N; left > 0; left -= events - 1 {
				b.StopTimer()
				s, err := subscription.Open(b.Context(), c, cfg)
				require.NoError(b, err)
				prepare(s)
				_, err = s.Recv(b.Context())
				require.NoError(b, err)
				b.StartTimer()

				for range min(left, events-1) {
					if _, err := s.Recv(b.Context()); err != nil {
						b.Fatal(err)
					}
				}
				require.NoError(b, s.Close())
			}
		})
	}

	run(subscription.Config{Stream: "page", PageSize: events}, func(*subscription.Subscription) {})
	run(subscription.Config{Stream: "live", From: eventstore.End}, func(s *subscription.Subscription) {
		for !s.Stats().Live {
			ctx, cancel := context.WithTimeout(b.Context(), time.Millisecond)
			_, err := s.Recv(ctx)
			cancel()
			require.ErrorIs(b, err, context.DeadlineExceeded)
		}

		appendBatch("live")
		for s.Stats().Buffered < events {
			time.Sleep(time.Millisecond)
		}
	})
}
