package server_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/server/internal/quorum"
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

func TestAnEpochRecordTakesThePositionOfTheFirstLostEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := func(db string) (*server.Server, *eventstore.Client) {
			network := memnet.New()
			srv, err := server.Start(server.Config{DB: db, Listen: network.Listen})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, srv.Close()) })
			client, err := eventstore.Connect(t.Context(), srv.AdminURL(), eventstore.WithDialer(network.Dial))
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, client.Close()) })
			return srv, client
		}
		original, client := start(t.TempDir())
		var backup bytes.Buffer
		require.NoError(t, original.Backup(t.Context(), &backup))
		lost, err := client.AppendOne(t.Context(), "order-1", eventstore.Any, eventstore.JSONEvent("lost", 1))
		require.NoError(t, err)

		restored := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(restored, "eventstore.db"), backup.Bytes(), 0o600))
		_, client = start(restored)
		next, err := client.AppendOne(t.Context(), "order-1", eventstore.Any, eventstore.JSONEvent("next", 1))
		require.NoError(t, err)
		require.Equal(t, lost.Position.Commit+quorum.EpochSize, next.Position.Commit)
		page, err := client.ReadPage(t.Context(), eventstore.AllStreams, eventstore.AtPosition(lost.Position), 1)
		require.NoError(t, err)
		require.Equal(t, next.Position, page.Events[0].Position)
	})
}
