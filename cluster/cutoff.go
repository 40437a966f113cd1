package cluster

import (
	"context"
	"slices"
)

// leaderless has the states in which a node receives nothing from a leader.
var leaderless = []string{"Initializing", "Unknown", "DiscoverLeader", "PreReplica", "PreReadOnlyReplica", "ReadOnlyLeaderless"}

// IsCutOff reports whether the cluster has a leader that the node at addr does not follow. Such a node may still serve
// reads, but gets no new events. The result is false if no node replies or none leads, because no other node is better then.
func (g *Gossip) IsCutOff(ctx context.Context, addr string) bool {
	// Only a node that knows a leader can judge. One that is cut off itself takes all others for dead.
	views, _ := g.surveyNodes(ctx, hasLeader)
	i := slices.IndexFunc(views, hasLeader)
	if i < 0 {
		return false
	}
	g.rememberMembers(views[i])
	isListed := false
	for _, m := range views[i].members {
		if !slices.Contains([]string{m.TCP, m.Secure, m.HTTP}, addr) {
			continue
		}
		if m.Alive && !slices.Contains(leaderless, m.State) {
			return false
		}
		isListed = true
	}
	// A cluster forgets a dead member after a while. But an address that has not come from gossip, such as that in a redirect,
	// may just be another name for a healthy one.
	_, isFromGossip := g.connectionHealth(addr)
	return isListed || isFromGossip
}

func hasLeader(v view) bool {
	return slices.ContainsFunc(v.members, func(m Member) bool { return m.Alive && kind(m.State) == "Leader" })
}
