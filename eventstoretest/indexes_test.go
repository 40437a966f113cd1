package eventstoretest_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
)

func TestHoldIndexes(t *testing.T) {
	kurrent := eventstoretest.WithServer(server.Config{Dialect: server.Dialect261()})
	check := func(t *testing.T, target string, dial eventstore.Option, release func()) {
		t.Helper()
		c, err := eventstore.Connect(t.Context(), target, dial)
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		indexed := func() int {
			page, err := c.ReadPage(t.Context(), eventstore.AllStreams, eventstore.Start, 9, eventstore.StreamPrefix("$idx-ce-a"))
			require.NoError(t, err)
			return len(page.Events)
		}
		appendOne(t, c, "a-1", eventstore.NoStream)
		require.Zero(t, indexed())
		release()
		require.Equal(t, 1, indexed())
	}
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), kurrent)
		check(t, srv.GRPCURL(), eventstore.WithDialer(srv.Dial), srv.HoldIndexes())
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), kurrent)
		check(t, nodes.GRPCURL(), eventstore.WithDialer(nodes.Dial), nodes.HoldIndexes(nodes.Leader()))
	})
}
