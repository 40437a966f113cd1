package node

import (
	"context"
	"sync/atomic"

	"github.com/goeventstore/eventstore/cluster"
)

// wrappedGossip is what the client knows about a *cluster.Gossip inside a resolver of the program. Without it, the
// client would take the cluster for a single node: it would merge appends that the cluster may store in part, and stay
// with a node that is deposed or partitioned.
type wrappedGossip struct {
	isFound atomic.Bool                    // a call of Resolve has reached a Gossip
	members atomic.Pointer[memberResolver] // nil unless the last address was the one that a Gossip chose
}

// hidesGossipMethods reports whether a resolver lacks a method that the client needs to follow a cluster.
func hidesGossipMethods(r cluster.Resolver) bool {
	_, hasAll := r.(interface {
		memberResolver
		partitionDetector
	})
	return !hasAll
}

// members returns the resolver that knows the members of the cluster, or nil if there is none. For a resolver of the
// program, the result can change with each call of askResolver.
func (d *Dialer) members() memberResolver {
	if d.wrapped != nil {
		if members := d.wrapped.members.Load(); members != nil {
			return *members
		}
	}

	members, _ := d.Resolver.(memberResolver)
	return members
}

// askResolver calls the resolver, and finds out whether it wraps a Gossip.
func (d *Dialer) askResolver(ctx context.Context) (string, error) {
	if d.wrapped == nil {
		return d.Resolver.Resolve(ctx)
	}

	type choice struct {
		gossip *cluster.Gossip
		addr   string
	}
	var last atomic.Pointer[choice] // atomic, because a wrapper can call Resolve in another goroutine
	report := func(g *cluster.Gossip, addr string) {
		d.wrapped.isFound.Store(true)
		last.Store(&choice{g, addr})
	}

	addr, err := d.Resolver.Resolve(context.WithValue(ctx, (*cluster.Gossip)(nil), report))
	if err != nil {
		return addr, err
	}

	// If the program has chosen another address, the addresses of the Gossip may be unreachable or unwanted.
	chosen := last.Load()
	if chosen == nil || chosen.addr != addr {
		d.wrapped.members.Store(nil)
		return addr, nil
	}

	var members memberResolver = chosen.gossip
	if own, ok := d.Resolver.(memberResolver); ok { // keep calling the methods that the wrapper has
		members = struct {
			memberResolver
			partitionDetector
		}{own, chosen.gossip}
	}
	d.wrapped.members.Store(&members)
	return addr, nil
}
