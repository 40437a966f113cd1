package eventstoretest_test

import (
	"testing"
	"testing/synctest"
	"time"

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

func TestHoldProjections(t *testing.T) {
	projections := eventstoretest.WithServer(server.Config{Projections: true})
	check := func(t *testing.T, c *eventstore.Client, release func()) {
		t.Helper()
		links := func() int {
			time.Sleep(3 * time.Second)
			page, _ := c.ReadPage(t.Context(), "$ce-a", eventstore.Start, 9) // the stream is missing at first
			return len(page.Events)
		}
		appendOne(t, c, "a-1", eventstore.NoStream)
		require.Zero(t, links())
		release()
		require.Equal(t, 1, links())
	}
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), projections)
		check(t, srv.Client(t), srv.HoldProjections())
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), projections)
		check(t, nodes.Client(t), nodes.HoldProjections(nodes.Leader()))
		eventstoretest.Run(t, eventstoretest.InMemory()).HoldProjections()() // without projections it has no effect
	})
}
