package quorum

import "time"

const (
	resignCheckInterval = 5 * time.Millisecond // how often a resigning leader checks whether its log is committed
	// resignTimeout is how long a resigning leader waits for its log to be committed before it steps down anyway. By
	// then, all pending client writes have timed out.
	resignTimeout = 3 * time.Second
)

// Resign makes a leader stop accepting writes and step down once its log is committed. It may win the next election
// unless another node has a higher priority. Resign does nothing if the node is not the leader.
func (w *World) Resign(id int) {
	n := w.nodes[id]
	if !n.up || n.state != Master || n.resigning {
		return
	}
	n.resigning = true
	n.replaced = true
	n.finishResignation(n.term, w.now.Add(resignTimeout))
}

// finishResignation makes a resigning leader step down once its log is committed or the deadline has passed. The node
// then starts an election if it can see a majority.
func (n *node) finishResignation(term uint64, deadline time.Time) {
	n.after(resignCheckInterval, func() {
		switch {
		case n.term != term:
		case n.committed < len(n.log) && n.world.now.Before(deadline):
			n.finishResignation(term, deadline)
		default:
			n.stepDown()
			if n.seesMajority() {
				n.coordinate()
			}
		}
	})
}

// Promote takes one step toward making a running, voting node the leader. It reports whether the node leads and all
// nodes that it can reach know so. The caller repeats the call until then, and finally calls EndPromotion.
//
// The promoted node wins elections against nodes with the same log. Once it has caught up, the current leader resigns.
// If the promoted node can reach no leader, it starts an election. If a node with a newer log wins, that node resigns
// next.
func (w *World) Promote(id int) (done bool) {
	n := w.nodes[id]
	w.promoted = n

	var leader *node
	for _, other := range w.nodes {
		if other != n && other.up && other.leads {
			other.replaced = true
		}

		switch {
		case !w.CanReach(id, other.id):
			n.declareDead(other)
		case other.state == PreMaster:
			return false
		case other.leads && (leader == nil || other.epoch.Ballot > leader.epoch.Ballot):
			leader = other
		}
	}

	switch {
	case n.promised > n.decided: // an election is in progress
	case w.Leads(id):
		return n.announce()
	case leader == nil || n.state == Unknown:
		n.coordinate()
	case n.state == Slave && n.leader == leader.id && !n.leaderGone:
		w.Resign(leader.id)
	}
	return false
}

// EndPromotion ends the advantage that Promote gives a node in elections.
func (w *World) EndPromotion() { w.promoted = nil }

// declareDead makes all nodes that n can reach treat an unreachable leader as dead, without waiting for their timeouts.
func (n *node) declareDead(leader *node) {
	for _, other := range n.world.nodes {
		if m := other.view[leader.id]; n.world.CanReach(n.id, other.id) && m.Alive && m.State == Master {
			other.handleLoss(leader)
		}
	}
}

// announce reports whether the cluster has settled on this leader. Every reachable node must follow it and know the
// others' states. If not, announce sends gossip to speed that up, and the caller must check again later.
func (n *node) announce() (known bool) {
	w := n.world
	known = true
	for _, other := range w.nodes {
		if !w.CanReach(n.id, other.id) {
			continue
		}
		known = known && other.leader == n.id && w.IsStable(other.id)
		for i, m := range other.view {
			if w.CanReach(n.id, i) {
				known = known && m.Alive && m.State == w.nodes[i].state
			}
		}
	}

	for _, other := range w.nodes {
		if !known && other != n && w.CanReach(n.id, other.id) {
			n.sendGossip(other, true)
			other.joinNow()
		}
	}
	return known
}

// joinNow makes a node without a leader join the cluster right away by starting an election. It does nothing if a
// reachable node is already in an election.
func (n *node) joinNow() {
	for _, other := range n.world.nodes {
		if n.world.CanReach(n.id, other.id) && other.promised > other.decided {
			return
		}
	}
	if n.state == Unknown {
		n.coordinate()
	}
}

// CanReach reports whether node a can reach node b: b is running, is not paused, and is in the same network partition.
func (w *World) CanReach(a, b int) bool {
	return w.nodes[b].up && !w.nodes[b].paused && w.Connected(a, b)
}

// Connected reports whether no partition separates two nodes.
func (w *World) Connected(a, b int) bool { return w.connected(w.nodes[a], w.nodes[b]) }

// Votes reports whether a node counts for majorities and can lead.
func (w *World) Votes(id int) bool { return w.nodes[id].votes }

// Leads reports whether a node is the leader and is not about to be replaced. It returns false if the node is
// resigning, or if a node that it can reach has joined a later election.
func (w *World) Leads(id int) bool {
	n := w.nodes[id]
	for _, other := range w.nodes {
		if w.CanReach(id, other.id) && other.promised > n.epoch.Ballot {
			return false
		}
	}
	return n.up && n.state == Master && !n.resigning
}
