package client_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// A new cluster has neither a leader nor users. A client that connects through gossip waits for both. A client of a
// single node does so with WithAuthenticate or WithLazyConnect.
func TestConnectToANewEmbeddedCluster(t *testing.T) {
	for name, tt := range map[string]struct {
		target func(c *server.Cluster) string
		opts   []eventstore.Option
	}{
		"gossip":                        {target: (*server.Cluster).URL},
		"gossip, credentials checked":   {target: (*server.Cluster).URL, opts: []eventstore.Option{eventstore.WithAuthenticate()}},
		"gossip, lazy":                  {target: (*server.Cluster).URL, opts: []eventstore.Option{eventstore.WithLazyConnect()}},
		"one node, lazy":                {target: firstNode, opts: []eventstore.Option{eventstore.WithLazyConnect()}},
		"one node, credentials checked": {target: firstNode, opts: []eventstore.Option{eventstore.WithAuthenticate()}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				nodes, err := server.StartCluster(3, server.Config{Listen: network.Listen})
				require.NoError(t, err)
				defer func() { require.NoError(t, nodes.Close()) }()
				began := time.Now()
				c, err := eventstore.Connect(t.Context(), tt.target(nodes),
					append(slices.Clone(tt.opts), eventstore.WithDialer(network.Dial), eventstore.WithCredentials("admin", "changeit"))...)
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()
				_, err = c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
				require.NoError(t, err)
				require.LessOrEqual(t, time.Since(began), 5*time.Second)
				leader, ok := nodes.Leader()
				require.True(t, ok)
				require.Equal(t, nodes.NodeURL(leader), "tcp://"+c.State().Addr)
			})
		})
	}
}

func firstNode(c *server.Cluster) string { return c.NodeURL(0) }

// A new cluster of servers from 20.6 on waits before it elects its first leader, and has no users until then. Its nodes
// reject correct credentials and do not say that they are not ready. Connect waits for the leader, and then for the
// users.
func TestConnectToANewClusterThatChecksRightsFirst(t *testing.T) {
	for name, leader := range map[string]string{"the connected node leads": "n1", "another node leads": "n2"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := playNodes(t, "n1", "n2", "n3")
				p.set(func(nodes map[string]*playedNode) {
					for _, n := range nodes {
						n.state, n.unknown, n.strict, n.gossip = "Unknown", true, true, "DiscoverLeader n1, Manager n2, Initializing n3"
					}
				})
				began := time.Now()
				time.AfterFunc(4*time.Second, func() { p.elect(leader) })
				time.AfterFunc(6*time.Second, func() {
					p.set(func(nodes map[string]*playedNode) {
						for _, n := range nodes {
							n.unknown = false
						}
					})
				})
				c := p.connect(eventstore.WithAuthenticate())
				require.Equal(t, leader+":1113", c.State().Addr)
				require.LessOrEqual(t, time.Since(began), 7*time.Second)
				_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
				require.NoError(t, err)
			})
		})
	}
}

// When the cluster has a leader, wrong credentials are reported after the same time as before.
func TestWrongCredentialsForAClusterWithALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2")
		p.elect("n1")
		p.set(func(nodes map[string]*playedNode) { nodes["n1"].unknown = true })
		began := time.Now()
		_, err := eventstore.Connect(t.Context(), p.target(), eventstore.WithDialer(p.Dial), eventstore.WithAuthenticate())
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		require.Equal(t, 3*time.Second, time.Since(began))
	})
}

// The node is not ready until the first election, and has its users a second later.
func TestAnElectionDoesNotUseUpTheWaitForUsers(t *testing.T) {
	for _, election := range []time.Duration{4 * time.Second, 6500 * time.Millisecond, 20 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			srv, began := eventstoretest.Run(t, eventstoretest.InMemory()), time.Now()
			srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				switch {
				case f.Login != "" && time.Since(began) < election+time.Second:
					return eventstoretest.NotAuthenticated()
				case f.Command == messages.ReadEvent && time.Since(began) < election:
					return eventstoretest.NotReady()
				}
				return eventstoretest.Pass
			})
			_, err := srv.Client(t, eventstore.WithLazyConnect()).Append(t.Context(), "s", eventstore.NoStream, numbered(1))
			require.NoError(t, err, election)
		})
	}
}
