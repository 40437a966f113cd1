package conformance_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/freeport"
	"github.com/goeventstore/eventstore/internal/testkit/realcluster"
	"github.com/goeventstore/eventstore/subscription"
)

// clusterNodes returns a target for the cluster and its running members. The cluster is embedded, or the real one
// that the environment names. The leader comes first, and there is at least one follower. The function end stops a
// member, which is started again after the test.
func clusterNodes(t *testing.T) (target string, members []cluster.Member, end func(cluster.Member)) {
	t.Helper()
	named := realcluster.Named(t)
	if named != nil {
		t.Cleanup(func() { recordResult(t) })
		end = func(m cluster.Member) {
			node, err := named.Number(m)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, named.Start(node)) })
			require.NoError(t, named.Kill(node))
		}
	} else {
		embedded := eventstoretest.Cluster(t, 3, eventstoretest.OnNetwork(freeport.Network{}))
		_, seeds, _ := strings.Cut(embedded.Cluster.URL(), "://")
		named = realcluster.Of(t, strings.Split(seeds, ","))
		end = func(m cluster.Member) {
			for id := range embedded.Nodes() {
				if strings.HasSuffix(embedded.Cluster.NodeURL(id), "//"+m.TCP) {
					embedded.Kill(id)
				}
			}
		}
	}
	waitUntil(t, "the cluster has no leader with a follower", func(ctx context.Context) bool {
		var err error
		members, err = named.Members(ctx, 1)
		return err == nil
	})
	return named.Target(), members, end
}

func clientOf(t *testing.T, target string) *eventstore.Client {
	t.Helper()
	c, err := eventstore.Connect(testContext(t), target)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// The client must find the leader by gossip, and also with the hint of a follower. It must connect to a follower if
// it prefers one.
func TestClusterRoles(t *testing.T) {
	parallelIfEmbedded(t)
	target, members, _ := clusterNodes(t)
	ctx := testContext(t)
	leader := eventstore.State{Phase: eventstore.Connected, Addr: members[0].TCP}
	var followers []string
	for _, m := range members[1:] {
		followers = append(followers, m.TCP)
	}

	c := clientOf(t, target)
	require.Equal(t, leader, c.State())
	stream := newStream("cluster")
	_, err := c.Append(ctx, stream, eventstore.NoStream, numbered(0, 2))
	require.NoError(t, err)

	f := clientOf(t, target+"?preference=follower")
	at := f.State()
	require.Contains(t, followers, at.Addr)
	_, err = f.Append(ctx, stream, 1, numbered(2, 1))
	require.NoError(t, err, "the follower must forward the append")
	page, err := f.ReadPage(ctx, stream, eventstore.Start, 10)
	require.NoError(t, err)
	require.Len(t, page.Events, 3, "the follower must have the forwarded events")
	_, err = f.Append(ctx, stream, 1, numbered(2, 1))
	require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
	require.Equal(t, at, f.State(), "the client must still be connected to the follower")

	for _, m := range members[1:] {
		d := clientOf(t, "tcp://admin:changeit@"+m.TCP)
		require.Equal(t, m.TCP, d.State().Addr)
		require.NoError(t, d.Ping(ctx), "every node must reply to a ping")
		page, err := d.ReadPage(ctx, stream, eventstore.Start, 10)
		require.NoError(t, err)
		require.Len(t, page.Events, 3)
		require.Equal(t, leader, d.State(), "the client must follow the hint to the leader")
	}
}

// The leader is stopped. A writer with exact expected versions and a subscription must continue with the next leader.
// No event may be lost or stored twice.
func TestClusterLosesItsLeader(t *testing.T) {
	parallelIfEmbedded(t)
	if realcluster.Named(t) != nil && !realcluster.Controlled() {
		skipUntested(t, "the test stops the leader of the cluster, and %s does not name a program for that", realcluster.Control)
	}
	target, members, end := clusterNodes(t)
	require.GreaterOrEqual(t, len(members), 3, "the other nodes need a majority")
	ctx := testContext(t)
	writer, reader := clientOf(t, target), clientOf(t, target)
	stream := newStream("cluster")
	sub := openSubscription(t, reader, subscription.Config{Stream: stream})

	const before, after = 50, 200
	for n := range before + after {
		if n == before {
			end(members[0])
		}
		result, err := writer.Append(ctx, stream, eventstore.ExpectedVersion(n-1), numbered(n, 1))
		require.NoError(t, err, "%d", n)
		require.EqualValues(t, n, result.Last)
	}
	require.NotEqual(t, members[0].TCP, writer.State().Addr)
	for n := range before + after {
		e, err := sub.Recv(ctx)
		require.NoError(t, err, "%d", n)
		isNumbered(t, n, e)
	}
	page, err := writer.ReadPage(ctx, stream, eventstore.Start, 1000)
	require.NoError(t, err)
	require.Len(t, page.Events, before+after)
	require.Equal(t, fmt.Sprint(before+after-1), string(page.Events[before+after-1].Event.Data))
}
