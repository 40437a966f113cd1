package examples_test

import (
	"context"
	"errors"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// The code of reference/settings.md. The connection string has addresses that the client can reach, as in
// kurrentdb://localhost:2113,localhost:2123.

func connectFromOutside(ctx context.Context, connectionString string, outside map[string]string) (*eventstore.Client, error) {
	// outside maps each advertised address, such as "172.20.0.12:2113", to one that the client can reach, such as "localhost:2123".
	translate := func(advertised string) (string, error) {
		addr, known := outside[advertised]
		if !known {
			return "", errors.New("not one of our nodes")
		}
		return addr, nil
	}
	return eventstore.Connect(ctx, connectionString, eventstore.WithAddressTranslation(translate))
}

func TestAClusterThatAdvertisesOtherAddresses(t *testing.T) {
	const advertisedHost = "127.0.0.2" // the nodes listen only on 127.0.0.1
	dialect := server.Dialect261()
	dialect.TLS = false
	nodes, err := server.StartCluster(3, server.Config{Dialect: dialect, NoAuth: true, AdvertiseHost: advertisedHost})
	require.NoError(t, err)
	defer nodes.Close()
	require.NoError(t, nodes.WaitReady(t.Context()))
	var seeds []string
	outside := make(map[string]string)
	for id := range nodes.Nodes() {
		node, err := url.Parse(nodes.HTTPURL(id))
		require.NoError(t, err)
		seeds = append(seeds, node.Host)
		outside[net.JoinHostPort(advertisedHost, node.Port())] = node.Host
	}

	client, err := connectFromOutside(t.Context(), "kurrentdb://"+strings.Join(seeds, ",")+"?tls=false", outside)
	require.NoError(t, err)
	defer client.Close()
	appendTypes(t, client, "order-7", "placed")
	require.Contains(t, outside, client.State().Addr)
}
