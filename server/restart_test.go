package server_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

func TestRestartKeepsEventsAndAddresses(t *testing.T) {
	for name, db := range map[string]string{"in memory": "", "on disk": t.TempDir()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				first, err := server.Start(server.Config{DB: db, Listen: network.Listen, Projections: true})
				require.NoError(t, err)
				client, err := eventstore.Connect(t.Context(), first.AdminURL(), eventstore.WithDialer(network.Dial))
				require.NoError(t, err)
				defer func() { require.NoError(t, client.Close()) }()
				placed := eventstore.JSONEvent("placed", 1)
				_, err = client.AppendOne(t.Context(), "order-1", eventstore.Any, placed)
				require.NoError(t, err)

				second, err := first.Restart()
				require.NoError(t, err)
				defer func() { require.NoError(t, second.Close()) }()
				require.Equal(t, []string{first.URL(), first.HTTPURL()}, []string{second.URL(), second.HTTPURL()})
				for _, e := range []eventstore.EventData{placed, eventstore.JSONEvent("paid", 2)} { // the first is a repeat
					_, err = client.AppendOne(t.Context(), "order-1", eventstore.Any, e)
					require.NoError(t, err)
				}
				require.NoError(t, second.WaitForProjections(t.Context()))
				var types []string
				for e, err := range client.ReadStream(t.Context(), "$ce-order", eventstore.Start) {
					require.NoError(t, err)
					types = append(types, e.Event.Type)
				}
				require.Equal(t, []string{"placed", "paid"}, types)

				_, err = first.Restart()
				require.Error(t, err, "two servers must not share a log")
			})
		})
	}
}
