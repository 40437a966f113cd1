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

// secondOpinionLimit is how long to wait for the other nodes after one node reports that there is no leader. If the
// report is right, most nodes are down, and waiting for them would use up the timeout of the whole check.
const secondOpinionLimit = 500 * time.Millisecond

// nodeAnswer is the result of probing one seed node's HTTP API.
type nodeAnswer struct {
	node         *remote
	isLeaderless bool
	err          error
}

// answeringNode probes all seed addresses in parallel, and returns a copy of r that has only the first seed to respond.
// Trying the seeds in order could block, because a hung node still accepts connections.
func (r remote) answeringNode(ctx context.Context) (*remote, error) { //nolint:gocritic // a copy, because connect runs at the same time
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.wait, connectLimit))
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()

	addrs := strings.Split(r.target.Addr, ",")
	answers := make(chan nodeAnswer, len(addrs)) // one slot per goroutine, so that no send blocks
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
			// Use a node that sees no leader only as a last resort. It may be isolated, and would then report the
			// healthy nodes as dead.
			leaderless = answer.node
			time.AfterFunc(secondOpinionLimit, cancel)
		}
	}

	if leaderless != nil {
		return leaderless, nil
	}
	return nil, err
}

// askSeed checks that the seed at addr responds. If there are other seeds to choose from, it also reads the seed's
// gossip to see whether it knows a leader.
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

	gossip, _ := a.Gossip(ctx) // an error counts as knowing no leader
	leads := func(m admin.Member) bool { return m.Alive && gossipdoc.IsLeader(m.State) }
	return nodeAnswer{node: &node, isLeaderless: !slices.ContainsFunc(gossip.Members, leads)}
}
