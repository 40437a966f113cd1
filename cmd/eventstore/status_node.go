package main

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/protocol/gossipdoc"
)

// secondOpinionLimit is how long the other nodes get after one has said that there is no leader. If that is true, most of them are
// down, and to wait for them would use up the time of the whole check.
const secondOpinionLimit = 500 * time.Millisecond

// nodeAnswer is the result of asking one seed.
type nodeAnswer struct {
	node         *remote
	isLeaderless bool
	err          error
}

// answeringNode returns the server with only the address whose HTTP API answers first. A node that hangs still accepts
// connections, so a request for all addresses could wait for it. A node that knows no leader is the last resort, because one that is
// cut off takes the healthy ones for dead.
func (r remote) answeringNode(ctx context.Context) (*remote, error) { //nolint:gocritic // a copy, because connect runs at the same time
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.wait, connectLimit))
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	addrs := strings.Split(r.target.Addr, ",")
	answers := make(chan nodeAnswer, len(addrs)) // each goroutine sends one
	for _, addr := range addrs {
		asking.Go(func() { answers <- r.askSeed(ctx, addr) })
	}
	var err error
	var leaderless *remote
	for range addrs {
		answer := <-answers
		switch {
		case answer.err != nil:
			err = cmp.Or(err, answer.err)
		case !answer.isLeaderless:
			return answer.node, nil
		case leaderless == nil:
			leaderless = answer.node
			time.AfterFunc(secondOpinionLimit, cancel)
		}
	}
	if leaderless != nil {
		return leaderless, nil
	}
	return nil, err
}

// askSeed reads gossip only if there are other seeds to choose from.
func (r *remote) askSeed(ctx context.Context, addr string) nodeAnswer {
	node := *r
	node.target.Addr = addr
	a, err := node.admin(ctx, streams{})
	if err == nil {
		err = a.Ping(ctx)
	}
	isOnlySeed := addr == r.target.Addr
	if err != nil || isOnlySeed {
		return nodeAnswer{node: &node, err: err}
	}
	gossip, _ := a.Gossip(ctx) // after an error it has no members
	leads := func(m admin.Member) bool { return m.Alive && gossipdoc.IsLeader(m.State) }
	return nodeAnswer{node: &node, isLeaderless: !slices.ContainsFunc(gossip.Members, leads)}
}
