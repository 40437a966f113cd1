package cluster

import (
	"context"
	"net"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The resolver of Go ignores a cancellation while it waits for a name server. This one reads the SRV query and never answers.
func TestAnUnansweredQueryDelaysNothing(t *testing.T) {
	asked := make(chan struct{})
	recordQuery := sync.OnceFunc(func() { close(asked) })
	silent := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, nameServer := net.Pipe()
		go func() {
			<-t.Context().Done()
			_ = nameServer.Close()
		}()
		go func() {
			_, _ = nameServer.Read(make([]byte, 4096))
			recordQuery()
		}()
		return client, nil
	}}
	node := httptest.NewServer(replyWith("Master a:1"))
	defer node.Close()
	host, port, err := net.SplitHostPort(node.Listener.Addr().String())
	require.NoError(t, err)
	var hasGivenUp atomic.Bool
	addr, err := gossip(t, Config{
		DNS: "cluster.example:" + port, Timeout: time.Minute,
		Lookup: func(context.Context, string) ([]string, error) {
			<-asked
			return []string{host}, nil
		},
		LookupSRV: func(ctx context.Context, name string) ([]*net.SRV, error) {
			defer hasGivenUp.Store(true)
			_, records, err := silent.LookupSRV(ctx, "", "", name)
			return records, err
		},
	}).Resolve(t.Context())
	require.NoError(t, err)
	require.Equal(t, "a:1", addr)
	require.False(t, hasGivenUp.Load(), "Resolve has waited for the query")
}

func TestAnEmptyLookupHasAnErrorOfItsOwn(t *testing.T) {
	g := gossip(t, Config{
		DNS:    "cluster.example:2113",
		Lookup: func(context.Context, string) ([]string, error) { return nil, nil },
	})

	_, err := g.Resolve(t.Context())

	require.ErrorIs(t, err, ErrNoGossip)
	require.EqualError(t, err, "no gossip from any node: no address was found for cluster.example")
}
