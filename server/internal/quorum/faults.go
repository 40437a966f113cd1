package quorum

import (
	"slices"
	"time"

	"github.com/google/uuid"
)

// Start starts a node that is down. It has its old log.
func (w *World) Start(id int, instance uuid.UUID) {
	n := w.nodes[id]
	if n.up {
		return
	}
	w.order++
	n.up, n.paused, n.held, n.starts = true, false, nil, w.order
	n.state, n.instance, n.leader, n.leaderGone, n.slave = Unknown, instance, nobody, false, false
	n.applied, n.rounds, n.electionPending, n.round = n.committed, 0, false, -1
	n.gossipOffset = w.random.IntN(len(w.nodes))
	n.promises, n.noMajoritySince, n.leads, n.replicas = nil, time.Time{}, false, nil
	n.resigning, n.replaced, n.exposed = false, false, 0
	for i := range n.view {
		n.view[i] = placeholder(i, w.now)
	}
	n.view[id] = n.self()
	n.after(0, n.tick)
	n.electAfterTimeout(n.promised)
	w.host.Changed(id)
}

// Kill ends a node at once.
func (w *World) Kill(id int) {
	n := w.nodes[id]
	if !n.up {
		return
	}
	n.up, n.paused, n.held, n.leads = false, false, nil, false
	for _, other := range w.nodes {
		if other != n && w.connected(n, other) {
			other.noticeLoss(n)
		}
	}
}

// Pause pauses a node. Nothing is lost, and the other nodes are not told.
func (w *World) Pause(id int) {
	n := w.nodes[id]
	if !n.up || n.paused {
		return
	}
	w.order++
	n.paused, n.pauses = true, w.order
	since := n.pauses
	for _, other := range w.nodes {
		if other == n {
			continue
		}
		patience := replicaPatience
		if other.leader == id {
			patience = leaderPatience
		}
		other.after(patience, func() {
			if n.up && n.paused && n.pauses == since {
				// The other node closes the connection. Messages in it are lost.
				n.held = slices.DeleteFunc(n.held, func(h held) bool { return h.from == other })
				n.held = append(n.held, held{n, func() { n.handleLoss(other) }})
				other.handleLoss(n)
			}
		})
	}
}

// Resume continues a paused node.
func (w *World) Resume(id int) {
	n := w.nodes[id]
	if !n.up || !n.paused {
		return
	}
	n.paused = false
	waiting := n.held
	n.held = nil
	for _, h := range waiting {
		if h.from == n || (h.from.up && w.connected(h.from, n)) {
			n.after(0, h.do)
		}
	}
	w.host.Changed(id)
}

// Cut separates nodes from all others until Heal. They still reach each other, but not nodes that were separated
// before.
func (w *World) Cut(ids ...int) {
	group := 0
	for _, n := range w.nodes {
		group = max(group, n.group+1)
	}
	before := make([]int, len(w.nodes))
	for i, n := range w.nodes {
		before[i] = n.group
	}
	for _, id := range ids {
		w.nodes[id].group = group
	}
	for i, a := range w.nodes {
		for k, b := range w.nodes {
			if a != b && before[i] == before[k] && !w.connected(a, b) {
				a.noticeLoss(b)
			}
		}
	}
}

// Heal connects all nodes again.
func (w *World) Heal() {
	for _, n := range w.nodes {
		n.group = 0
	}
}

// noticeLoss makes this node find out after some time that another one is gone, unless it is back by then.
func (n *node) noticeLoss(other *node) {
	began := other.starts
	n.after(n.world.randomTime(deadSeen), func() {
		if other.up && other.starts == began && n.world.connected(n, other) && !other.paused {
			return
		}
		n.handleLoss(other)
	})
}

// handleLoss handles the loss of another node.
func (n *node) handleLoss(other *node) {
	if m := &n.view[other.id]; m.Alive {
		m.Alive, m.Time = false, n.world.now
	}
	if n.leads {
		delete(n.replicas, other.id)
	}
	if n.leader == other.id && !n.leads {
		n.leaderGone = true
		n.elect(n.world.mostlyShortTime(electing))
	}
	n.checkMajority()
}

// majority reports whether the node sees a majority of the voting nodes.
func (n *node) majority() bool {
	alive := 0
	for i, m := range n.view {
		if n.world.nodes[i].votes && (i == n.id || (m.Alive && m.Known)) {
			alive++
		}
	}
	return n.world.isMajority(alive)
}

func (w *World) isMajority(of int) bool { return 2*of > w.size }

// checkMajority makes the node give up its role if it sees no majority for too long.
func (n *node) checkMajority() {
	if n.majority() {
		n.noMajoritySince = time.Time{}
		return
	}
	if !n.noMajoritySince.IsZero() {
		return
	}
	since := n.world.now
	n.noMajoritySince = since
	n.after(quorumGrace, func() {
		switch {
		case !n.noMajoritySince.Equal(since):
		case n.leaderGone && n.world.keepOldLeader && !n.readOnly:
			n.become(PreReplica)
		case n.leads || n.leaderGone:
			n.stepDown()
		}
	})
}
