package quorum

import (
	"slices"
	"time"

	"github.com/google/uuid"
)

// Start starts a node that is down. The node keeps the log that it had before.
func (w *World) Start(id int, instance uuid.UUID) {
	n := w.nodes[id]
	if n.up {
		return
	}

	w.order++
	n.up = true
	n.paused = false
	n.postponed = nil
	n.starts = w.order
	n.state = Unknown
	n.instance = instance
	n.leader = nobody
	n.leaderGone = false
	n.wasSlave = false
	n.applied = n.committed
	n.rounds = 0
	n.electionPending = false
	n.coordinating = -1
	n.gossipOffset = w.random.IntN(len(w.nodes))
	n.promises = nil
	n.noMajoritySince = time.Time{}
	n.leads = false
	n.replicas = nil
	n.resigning = false
	n.replaced = false
	n.exposed = 0

	for i := range n.view {
		n.view[i] = placeholder(i, w.now)
	}
	n.view[id] = n.self()

	n.after(0, n.tick)
	n.electAfterTimeout(n.promised)
	w.host.Changed(id)
}

// Kill stops a node immediately, as in a crash.
func (w *World) Kill(id int) {
	n := w.nodes[id]
	if !n.up {
		return
	}

	n.up = false
	n.paused = false
	n.postponed = nil
	n.leads = false
	for _, other := range w.nodes {
		if other != n && w.connected(n, other) {
			other.noticeLoss(n)
		}
	}
}

// Pause freezes a node. It keeps its state, and its peers notice only after a timeout.
func (w *World) Pause(id int) {
	n := w.nodes[id]
	if !n.up || n.paused {
		return
	}

	w.order++
	n.paused = true
	n.pauses = w.order
	since := n.pauses

	for _, other := range w.nodes {
		if other == n {
			continue
		}

		timeout := replicaTimeout
		if other.leader == id {
			timeout = leaderTimeout
		}
		other.after(timeout, func() {
			if n.up && n.paused && n.pauses == since {
				// The peer times out and closes its connection, so its undelivered messages are lost.
				n.postponed = slices.DeleteFunc(n.postponed, func(h postponedCall) bool { return h.from == other })
				n.postponed = append(n.postponed, postponedCall{n, func() { n.handleLoss(other) }})
				other.handleLoss(n)
			}
		})
	}
}

// Resume unfreezes a paused node, which then handles the messages and timers that were postponed.
func (w *World) Resume(id int) {
	n := w.nodes[id]
	if !n.up || !n.paused {
		return
	}

	n.paused = false
	waiting := n.postponed
	n.postponed = nil
	for _, h := range waiting {
		if h.from == n || (h.from.up && w.connected(h.from, n)) {
			n.after(0, h.do)
		}
	}
	w.host.Changed(id)
}

// Partition moves the given nodes into a new network partition until Heal is called. They can reach each other, but no
// other node, not even one that an earlier call has isolated.
func (w *World) Partition(ids ...int) {
	partition := 0
	for _, n := range w.nodes {
		partition = max(partition, n.partition+1)
	}

	before := make([]int, len(w.nodes))
	for i, n := range w.nodes {
		before[i] = n.partition
	}
	for _, id := range ids {
		w.nodes[id].partition = partition
	}

	for i, a := range w.nodes {
		for k, b := range w.nodes {
			if a != b && before[i] == before[k] && !w.connected(a, b) {
				a.noticeLoss(b)
			}
		}
	}
}

// Heal removes all network partitions.
func (w *World) Heal() {
	for _, n := range w.nodes {
		n.partition = 0
	}
}

// noticeLoss makes this node detect the failure of a peer after a random delay. Nothing happens if the peer is
// reachable again by then and has not restarted.
func (n *node) noticeLoss(other *node) {
	starts := other.starts
	n.after(n.world.randomTime(detectionDelay), func() {
		if other.up && other.starts == starts && n.world.connected(n, other) && !other.paused {
			return
		}
		n.handleLoss(other)
	})
}

// handleLoss marks a peer as dead. If the peer was this node's leader, it also schedules an election.
func (n *node) handleLoss(other *node) {
	if m := &n.view[other.id]; m.Alive {
		m.Alive = false
		m.Time = n.world.now
	}

	if n.leads {
		delete(n.replicas, other.id)
	}
	if n.leader == other.id && !n.leads {
		n.leaderGone = true
		n.scheduleElection(n.world.mostlyShortTime(electionDelay))
	}

	n.checkMajority()
}

// seesMajority reports whether this node believes that a majority of the voting nodes is alive.
func (n *node) seesMajority() bool {
	alive := 0
	for i, m := range n.view {
		if n.world.nodes[i].votes && (i == n.id || (m.Alive && m.Known)) {
			alive++
		}
	}
	return n.world.isMajority(alive)
}

func (w *World) isMajority(votes int) bool { return 2*votes > w.size }

// checkMajority starts a grace period when the node loses contact with the majority. If contact does not return in
// time, a leader steps down. A replica that has lost its leader goes back to waiting for one.
func (n *node) checkMajority() {
	if n.seesMajority() {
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
