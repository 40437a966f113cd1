package eventstoretest_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
)

func TestDevGivesAClientOfTheNewestDialect(t *testing.T) {
	both := []eventstore.StreamAppend{
		{Stream: "order-1", Expected: eventstore.NoStream, Events: []eventstore.EventData{eventstore.JSONEvent("placed", 1)}},
		{Stream: "stock-1", Expected: eventstore.NoStream, Events: []eventstore.EventData{eventstore.JSONEvent("reserved", 1)}},
	}
	for name, connect := range map[string]func(*testing.T, ...eventstoretest.Option) *eventstore.Client{
		"server": func(t *testing.T, o ...eventstoretest.Option) *eventstore.Client {
			t.Helper()
			return eventstoretest.Run(t, o...).Client(t)
		},
		"cluster": func(t *testing.T, o ...eventstoretest.Option) *eventstore.Client {
			t.Helper()
			return eventstoretest.Cluster(t, 3, o...).Client(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				plain := connect(t, eventstoretest.Dev(), eventstoretest.InMemory())
				secure := connect(t, eventstoretest.TLS(), eventstoretest.Dev(), eventstoretest.InMemory())
				for _, client := range []*eventstore.Client{plain, secure} {
					_, err := client.AppendStreams(t.Context(), both)
					require.NoError(t, err)
					time.Sleep(time.Second)
					_, err = client.ReadEvent(t.Context(), "$ce-order", eventstore.Start)
					require.NoError(t, err)
				}
				_, err := plain.ReadEvent(t.Context(), "order-1", eventstore.Start, eventstore.As("nobody", "wrong"))
				require.NoError(t, err)
				_, err = secure.ReadEvent(t.Context(), "order-1", eventstore.Start, eventstore.As("nobody", "wrong"))
				require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)

				older := connect(t, eventstoretest.Dev(), eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: server.Dialect2310()}))
				_, err = older.AppendStreams(t.Context(), both)
				require.ErrorIs(t, err, errors.ErrUnsupported)
			})
		})
	}
}
