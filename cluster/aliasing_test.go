package cluster

import (
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestGossipKeepsItsSeeds(t *testing.T) {
	node := httptest.NewServer(replyWith("Master a:1"))
	defer node.Close()
	seeds := []string{node.Listener.Addr().String()}
	g := gossip(t, Config{Seeds: seeds})

	clear(seeds)

	addr, err := g.Resolve(t.Context())
	require.NoError(t, err)
	require.Equal(t, "a:1", addr)
}

func TestTheMembersInAnErrorAreNotTheKeptOnes(t *testing.T) {
	g := gossip(t, Config{Seeds: []string{"seed.example:2113"}})
	g.cache.store([]view{{members: []Member{{State: "Follower", Alive: true, TCP: "a:1"}}}}, time.Hour)
	_, err := g.Leader(t.Context())
	var none *NoNodeError
	require.ErrorAs(t, err, &none)

	clear(none.Members)

	addr, err := g.Resolve(t.Context())
	require.NoError(t, err)
	require.Equal(t, "a:1", addr)
}
