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

// leaderlessTimeout is how long we wait for the other nodes once one has said that the cluster has no leader. It is
// short because a cluster without a leader has probably lost most of its nodes, and those will never answer.
const leaderlessTimeout = 500 * time.Millisecond

// probeResult is the result of probing one seed node's HTTP API.
type probeResult struct {
	node         *remote
	isLeaderless bool
	err          error
}

// respondingNode probes all seed addresses in parallel, and returns a copy of r that has only the first seed to
// respond. Trying the seeds in order could block, because a hung node still accepts connections.
func (r remote) respondingNode(ctx context.Context) (*remote, error) { //nolint:gocritic // a copy, because connect runs at the same time
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.wait, connectTimeout))
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()

	addrs := strings.Split(r.target.Addr, ",")
	answers := make(chan probeResult, len(addrs)) // one slot per goroutine, so that no send blocks
	for _, addr := range addrs {
		asking.Go(func() { answers <- r.probeSeed(ctx, addr) })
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
			time.AfterFunc(leaderlessTimeout, cancel)
		}
	}

	if leaderless != nil {
		return leaderless, nil
	}
	return nil, err
}

// probeSeed checks that the seed at addr responds. If there are other seeds to choose from, it also reads the seed's
// gossip to see whether it knows a leader.
func (r *remote) probeSeed(ctx context.Context, addr string) probeResult {
	node := *r
	node.target.Addr = addr
	a, err := node.admin(ctx, stdio{})
	if err != nil {
		return probeResult{node: &node, err: err}
	}

	err = a.Ping(ctx)
	isOnlySeed := addr == r.target.Addr
	if err != nil || isOnlySeed {
		return probeResult{node: &node, err: err}
	}

	gossip, _ := a.Gossip(ctx) // an error counts as knowing no leader
	leads := func(m admin.Member) bool { return m.Alive && gossipdoc.IsLeader(m.State) }
	return probeResult{node: &node, isLeaderless: !slices.ContainsFunc(gossip.Members, leads)}
}
