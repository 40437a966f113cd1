package subscription_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// An operation is a catch-up with 20,000 events. The server cannot filter, and its time is included.
func BenchmarkCatchUp(b *testing.B) {
	const events = 20_000
	srv, err := server.Start(server.Config{Dialect: server.Dialect50()})
	require.NoError(b, err)
	defer func() { require.NoError(b, srv.Close()) }()
	c, err := eventstore.Connect(b.Context(), srv.AdminURL())
	require.NoError(b, err)
	defer func() { require.NoError(b, c.Close()) }()
	_, err = c.Append(b.Context(), "order-1", eventstore.Any, slices.Repeat([]eventstore.EventData{{Type: "t", Data: make([]byte, 256)}}, events))
	require.NoError(b, err)

	run := func(name string, where eventstore.Filter) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				s, err := subscription.Open(b.Context(), c, subscription.Config{Stream: eventstore.AllStreams, Where: where})
				require.NoError(b, err)
				for e, err := range s.Events(b.Context()) {
					if err != nil {
						b.Fatal(err)
					}
					if e.Original().Number == events-1 {
						break
					}
				}
				require.NoError(b, s.Close())
			}
		})
	}
	run("everything", eventstore.Filter{})
	run("a filter that matches", eventstore.Category("order"))
}
