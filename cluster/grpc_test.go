package cluster

import (
	"context"
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

// The members of 26.1 have no TCP port.
func TestGRPCPicksTheHTTPAddress(t *testing.T) {
	recorded := members(t, "kurrentdb-26.1.0.json")
	const leader, followers = "127.0.0.1:26310", "127.0.0.1:26300 127.0.0.1:26320"
	for p, want := range map[Preference]string{Leader: leader, Follower: followers, ReadOnlyReplica: followers} {
		require.Equal(t, want, picked(t, Config{GRPC: true, Secure: true, Preference: p}, recorded), p)
	}
	withoutHTTP := []Member{{State: "Leader", Alive: true, TCP: "a:1113"}}
	require.Empty(t, picked(t, Config{GRPC: true}, withoutHTTP))
}

func TestARecordedClusterOf261(t *testing.T) {
	addr, trust := secureNode(t, serving(t, "kurrentdb-26.1.0.json"))
	g := gossip(t, Config{Seeds: []string{addr}, TLS: trust, GRPC: true})
	leader, err := g.Leader(t.Context())
	require.NoError(t, err)
	require.Equal(t, "127.0.0.1:26310", leader)
	whole, ordered := g.WriteGuarantees()
	require.True(t, whole)
	require.False(t, ordered)
	require.False(t, g.TCPNeedsOption())

	_, err = gossip(t, Config{Seeds: []string{addr}, TLS: trust, Secure: true}).Resolve(t.Context())
	require.ErrorContains(t, err, "or use gRPC with kurrentdb://")
	_, err = gossip(t, Config{Seeds: []string{addr}, GRPC: true}).Resolve(t.Context())
	require.ErrorContains(t, err, "remove tls=false from the connection string")
	plain := node(t, serving(t, "kurrentdb-26.1.0.json"))
	_, err = gossip(t, Config{Seeds: []string{plain}, TLS: trust, GRPC: true}).Resolve(t.Context())
	require.ErrorContains(t, err, "add tls=false to the connection string")
}

// Official clients send the name of the cluster as the host, so proxies may rely on it.
func TestGossipForGRPCHasTheNameAsItsHost(t *testing.T) {
	hosts := make(chan string, 1) // gets the one request over HTTP/1.1
	serve := serving(t, "kurrentdb-26.1.0.json")
	ip, port, err := net.SplitHostPort(node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet { // not the preface of HTTP/2
			hosts <- r.Host
		}
		serve(w, r)
	}))
	require.NoError(t, err)
	lookup := func(context.Context, string) ([]string, error) { return []string{ip}, nil }
	_, err = gossip(t, Config{DNS: "cluster.example:" + port, Lookup: lookup, GRPC: true}).Resolve(t.Context())
	require.NoError(t, err)
	require.Equal(t, "cluster.example:"+port, <-hosts)
}
