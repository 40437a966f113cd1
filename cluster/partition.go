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

	// A node that is itself cut off reports all others as dead, so trust only a member list that has a leader. Also
	// require that it includes addr. A list without it may come from another cluster, and trusting that would move the
	// client from a healthy node to the wrong database.
	canDecide := func(v view) bool { return hasLeader(v) && slices.ContainsFunc(v.members, isNode) }
	views, _ := g.collectViews(ctx, canDecide)

	deciding := slices.IndexFunc(views, canDecide)
	if deciding >= 0 {
		g.rememberMembers(views[deciding])
		isFollowing := func(m Member) bool { return isNode(m) && m.Alive && !slices.Contains(leaderless, m.State) }
		return !slices.ContainsFunc(views[deciding].members, isFollowing)
	}

	// No trustworthy member list has this node, so it may have been removed from the cluster. Conclude that only if we
	// got addr from gossip. An address from elsewhere may just be an alias that the cluster does not use.
	_, isFromGossip := g.connectionHealth(addr)
	// Ignore a leader whose list has none of the members that we know, because it may lead a different cluster.
	return isFromGossip && slices.ContainsFunc(views, func(v view) bool { return hasLeader(v) && !g.hasNoKnownMember(v) })
}

func hasLeader(v view) bool {
	return slices.ContainsFunc(v.members, func(m Member) bool { return m.Alive && canonicalState(m.State) == "Leader" })
}
