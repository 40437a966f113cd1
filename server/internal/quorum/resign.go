package quorum

import "time"

const (
	resignCheck = 5 * time.Millisecond // how often a leader that resigns checks whether its log is committed
	// resignPatience is how long it waits for that. Its writes have timed out by then.
	resignPatience = 3 * time.Second
)

// Resign makes a leader take no more writes, and step down when its log is committed. It may win the next election
// unless another node has a higher priority. Other nodes ignore the request.
func (w *World) Resign(id int) {
	n := w.nodes[id]
	if !n.up || n.state != Master || n.resigning {
		return
	}
	n.resigning, n.replaced = true, true
	n.finishResignation(n.replicate, w.now.Add(resignPatience))
}

// finishResignation waits until the log is committed or the deadline has passed, and then starts an election.
func (n *node) finishResignation(term uint64, deadline time.Time) {
	n.after(resignCheck, func() {
		switch {
		case n.replicate != term:
		case n.committed < len(n.log) && n.world.now.Before(deadline):
			n.finishResignation(term, deadline)
		default:
			if n.stepDown(); n.majority() {
				n.coordinate()
			}
		}
	})
}

// Promote takes the next step that makes a running, voting node the leader, and reports whether it leads and all nodes
// in touch with it know that. The caller repeats it until then, and ends with EndPromotion.
//
// The node wins elections against nodes with the same log. Once it has the log, the leader resigns. Without a leader in
// touch with it, the node starts an election. If another node has a newer log and wins, that one resigns next.
func (w *World) Promote(id int) (done bool) {
	n := w.nodes[id]
	w.promoted = n
	var leader *node
	for _, other := range w.nodes {
		if other != n && other.up && other.leads {
			other.replaced = true
		}
		switch {
		case !w.InTouch(id, other.id):
			n.giveUpOn(other)
		case other.state == PreMaster:
			return false
		case other.leads && (leader == nil || other.epoch.Ballot > leader.epoch.Ballot):
			leader = other
		}
	}
	switch {
	case n.promised > n.done: // an election is in progress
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

// giveUpOn makes the nodes in touch with n take a leader for dead at once, without waiting for their timeouts.
func (n *node) giveUpOn(leader *node) {
	for _, other := range n.world.nodes {
		if m := other.view[leader.id]; n.world.InTouch(n.id, other.id) && m.Alive && m.State == Master {
			other.handleLoss(leader)
		}
	}
}

// announce reports whether the nodes in touch with this leader follow it and know each other's states. It gossips with
// them until they do.
func (n *node) announce() (known bool) {
	w := n.world
	known = true
	for _, other := range w.nodes {
		if !w.InTouch(n.id, other.id) {
			continue
		}
		known = known && other.leader == n.id && w.Settled(other.id)
		for i, m := range other.view {
			known = known && (!w.InTouch(n.id, i) || m.Alive && m.State == w.nodes[i].state)
		}
	}
	for _, other := range w.nodes {
		if !known && other != n && w.InTouch(n.id, other.id) {
			n.sendGossip(other, true)
			other.joinAtOnce()
		}
	}
	return known
}

// joinAtOnce makes a node that knows no leader start the election with which it joins, unless one is in progress.
func (n *node) joinAtOnce() {
	for _, other := range n.world.nodes {
		if n.world.InTouch(n.id, other.id) && other.promised > other.done {
			return
		}
	}
	if n.state == Unknown {
		n.coordinate()
	}
}

// InTouch reports whether node b runs, is not paused, and is not separated from node a.
func (w *World) InTouch(a, b int) bool {
	return w.nodes[b].up && !w.nodes[b].paused && w.Connected(a, b)
}

// Connected reports whether no partition separates two nodes.
func (w *World) Connected(a, b int) bool { return w.connected(w.nodes[a], w.nodes[b]) }

// Votes reports whether a node counts for majorities and can lead.
func (w *World) Votes(id int) bool { return w.nodes[id].votes }

// Leads reports whether a node leads and stays the leader if nothing happens: it does not resign, and no node in touch
// with it takes part in a later election.
func (w *World) Leads(id int) bool {
	n := w.nodes[id]
	for _, other := range w.nodes {
		if w.InTouch(id, other.id) && other.promised > n.epoch.Ballot {
			return false
		}
	}
	return n.up && n.state == Master && !n.resigning
}
