package client_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

func TestAClusterByGossip(t *testing.T) {
	leader, err := server.Start(server.Config{})
	require.NoError(t, err)
	defer func() { require.NoError(t, leader.Close()) }()
	follower, err := server.Start(server.Config{})
	require.NoError(t, err)
	defer func() { require.NoError(t, follower.Close()) }()
	at := func(s *server.Server) string { return strings.TrimPrefix(s.URL(), "tcp://") }
	document := `{"members":[` + member("Slave", true, at(follower)) + `,` + member("Master", true, at(leader)) + `,` + member("Master", false, "127.0.0.1:1") + `]}`
	seed := gossipOf(t, func() string { return document })
	for target, want := range map[string]string{
		"gossip://admin:changeit@127.0.0.1:1," + seed:       at(leader),
		"gossip://" + seed + "?preference=follower":         at(follower),
		"discover://" + seed:                                at(leader),
		"GossipSeeds=" + seed + ";NodePreference=Slave":     at(follower),
		"ConnectTo=discover://admin:changeit@" + seed + ";": at(leader),
	} {
		c, err := eventstore.Connect(t.Context(), target)
		require.NoError(t, err, target)
		require.Equal(t, eventstore.State{Phase: eventstore.Connected, Addr: want}, c.State())
		require.NoError(t, c.Ping(t.Context()))
		require.NoError(t, c.Close())
	}
	// With TLS, the client requests gossip over HTTP only with gossip=http.
	_, err = eventstore.Connect(t.Context(), "gossip://"+seed+"?tls=true")
	require.ErrorIs(t, err, eventstore.ErrRefused)
	require.ErrorContains(t, err, "the node speaks plain HTTP on this port")
	err = connectOnce(t, "gossip://"+seed+"?tls=true&gossip=http")
	require.ErrorIs(t, err, cluster.ErrNoNode)
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorContains(t, err, `("Master") offers no TLS over TCP`)
	require.ErrorContains(t, err, `127.0.0.1:1 ("Master") is dead`)
}

func TestGRPCTargetsFindTheirNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		dialer := eventstore.WithDialer(network.Dial)
		nodes, err := server.StartCluster(3, server.Config{Listen: network.Listen, Dialect: plain261()})
		require.NoError(t, err)
		defer func() { require.NoError(t, nodes.Close()) }()
		require.NoError(t, nodes.WaitReady(t.Context()))
		id, _ := nodes.Leader()
		leader, follower, other := hostOf(nodes.HTTPURL(id)), hostOf(nodes.HTTPURL((id+1)%3)), hostOf(nodes.HTTPURL((id+2)%3))
		seeds := "esdb://admin:changeit@" + follower + "," + other + "?tls=false"

		require.Equal(t, leader, appendThrough(t, seeds, dialer))
		require.Equal(t, leader, appendThrough(t, "kurrentdb+discover://admin:changeit@"+follower+"/?tls=false&gossipTimeout=5", dialer))
		require.Equal(t, leader, appendThrough(t, "kurrentdb://admin:changeit@"+follower+"?tls=false", dialer), "the follower names the leader")
		require.Contains(t, []string{follower, other}, appendThrough(t, seeds+"&nodePreference=follower", dialer))

		c, err := eventstore.Connect(t.Context(), seeds, dialer)
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		require.NoError(t, nodes.Kill(id))
		_, err = c.Append(t.Context(), "later", eventstore.NoStream, []eventstore.EventData{{Type: "placed"}})
		require.NoError(t, err)
		require.Contains(t, []string{follower, other}, c.State().Addr)
	})
}

// The client calls the function of WithLookup before each attempt to find the cluster.
func TestWithLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n2")
		asked := 0
		c, err := eventstore.Connect(t.Context(), "discover://admin:changeit@cluster.example", eventstore.WithDialer(p.Dial), eventstore.WithLookup(
			func(_ context.Context, host string) ([]string, error) {
				require.Equal(t, "cluster.example", host)
				if asked++; asked < 4 {
					return nil, errors.New("not yet")
				}
				return []string{"n1", "n3"}, nil
			}, nil))
		require.NoError(t, err)
		require.Equal(t, 4, asked)
		require.Equal(t, "n2:1113", c.State().Addr)
		require.NoError(t, c.Close())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = eventstore.Connect(ctx, "discover://cluster.example", eventstore.WithDialer(p.Dial), eventstore.WithLookup(nil, nil))
		require.ErrorContains(t, err, "WithLookup: the host function is nil")
	})
}

func TestCallersShareOneGossipRoundOfAMajorityOfBusyNodes(t *testing.T) {
	overSecureLinks(t, func(t *testing.T, l *secureLink) {
		g := l.gossip(t)
		l.handshakes.Store(0)
		l.handshakeTime.Store(int64(3 * time.Second))
		var callers sync.WaitGroup
		for range 4 {
			callers.Go(func() {
				_, err := g.Leader(t.Context())
				assert.NoError(t, err)
			})
			time.Sleep(500 * time.Millisecond)
		}
		callers.Wait()
		for _, want := range []int{2, 4} { // Members uses the kept reply once
			members, err := g.Members(t.Context())
			require.NoError(t, err)
			require.Len(t, members, 3)
			require.EqualValues(t, want, l.handshakes.Load())
		}
	})
}

func TestASlowNodeDoesNotSwitchBatchesOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.Dev(), eventstoretest.TLS())
		l := &secureLink{nodes: nodes, replyTime: 700 * time.Millisecond}
		whole, _ := l.gossip(t).WriteGuarantees()
		require.True(t, whole)
	})
}
