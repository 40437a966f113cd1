package cluster

import (
	"context"
	"slices"
)

// leaderless lists the states in which a node does not replicate from a leader.
var leaderless = []string{"Initializing", "Unknown", "DiscoverLeader", "PreReplica", "PreReadOnlyReplica", "ReadOnlyLeaderless"}

// IsCutOff reports whether the cluster has a leader that the node at addr does not follow. Such a node may still serve
// reads, but gets no new events. The result is false if no node replies or none leads, because no other node is better
// then.
func (g *Gossip) IsCutOff(ctx context.Context, addr string) bool {
	isNode := func(m Member) bool { return slices.Contains([]string{m.TCP, m.Secure, m.HTTP}, addr) }

	// Trust only a member list that has a leader, because a node that is itself cut off reports all others as dead. The
	// list must also contain addr, or it may come from another cluster that took over the address we asked. Our caller
	// would then abandon a healthy node and reconnect to the wrong database.
	canDecide := func(v view) bool { return hasLeader(v) && slices.ContainsFunc(v.members, isNode) }
	views, _ := g.collectViews(ctx, canDecide)

	deciding := slices.IndexFunc(views, canDecide)
	if deciding >= 0 {
		g.rememberMembers(views[deciding])
		isFollowing := func(m Member) bool { return isNode(m) && m.Alive && !slices.Contains(leaderless, m.State) }
		return !slices.ContainsFunc(views[deciding].members, isFollowing)
	}

	// No member list has both a leader and this node. The cluster may have dropped the node as long dead. But addr may
	// also be an alias of a healthy member, for example if it came from a redirect. So report the node as cut off only
	// if we took addr from a member list, and our cluster now has a leader without it.
	_, isFromGossip := g.connectionHealth(addr)
	return isFromGossip && slices.ContainsFunc(views, func(v view) bool { return hasLeader(v) && !g.hasNoKnownMember(v) })
}

func hasLeader(v view) bool {
	return slices.ContainsFunc(v.members, func(m Member) bool { return m.Alive && canonicalState(m.State) == "Leader" })
}
