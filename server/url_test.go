package server_test

import (
	"crypto/tls"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

// writesAsAdmin checks that a client with this URL may write to a system stream.
func writesAsAdmin(t *testing.T, network *memnet.Network, url string) {
	t.Helper()
	c, err := eventstore.Connect(t.Context(), url, eventstore.WithDialer(network.Dial))
	require.NoError(t, err)
	_, err = c.Append(t.Context(), "$s", eventstore.NoStream, []eventstore.EventData{{Type: "t"}})
	require.NoError(t, err)
	require.NoError(t, c.Close())
}

func TestAdminURL(t *testing.T) {
	network := memnet.New()
	s, err := server.Start(server.Config{Listen: network.Listen})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	require.Equal(t, strings.Replace(s.URL(), "tcp://", "tcp://admin:changeit@", 1), s.AdminURL())
	writesAsAdmin(t, network, s.AdminURL())
}

func TestAdminURLOfACluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		c, err := server.StartCluster(3, server.Config{Listen: network.Listen})
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		require.NoError(t, c.WaitReady(t.Context()))
		require.Equal(t, strings.Replace(c.URL(), "gossip://", "gossip://admin:changeit@", 1), c.AdminURL())
		writesAsAdmin(t, network, c.AdminURL())
	})
}

// TestAdminURLWithTLS checks that the URL of a cluster with TLS is a valid target, and that the client will use TLS.
func TestAdminURLWithTLS(t *testing.T) {
	network := memnet.New()
	c, err := server.StartCluster(1, server.Config{Listen: network.Listen, Dialect: server.Dialect20(), TLS: new(tls.Config)})
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	target, err := eventstore.ParseTarget(c.AdminURL())
	require.NoError(t, err)
	require.True(t, target.TLS)
}
