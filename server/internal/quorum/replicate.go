package quorum

import (
	"slices"
	"time"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// Propose appends what the server of the leader has stored to the log. The server has to have all earlier entries.
func (w *World) Propose(id int, e *Entry) {
	n := w.nodes[id]
	e.Leader = n.epoch
	n.log = append(n.log, e)
	n.applied = len(n.log)
	n.sendToReplicas()
	n.commit()
}

// followLeader makes the node a replica of a leader. It keeps its log.
func (n *node) followLeader(leader int) {
	if n.leader == leader && !n.leaderGone && (n.state == Slave || n.state == Clone || n.state == ReadOnlyReplica) {
		return // only the epoch has changed
	}
	n.leader, n.leaderGone = leader, false
	n.replicate++
	n.become(PreReplica)
	n.subscribe(n.replicate, n.world.randomTime(subscribing))
}

// subscribe asks the leader for its log until the log arrives.
func (n *node) subscribe(as uint64, after time.Duration) {
	n.after(after, func() {
		if n.replicate != as || n.state != PreReplica {
			return
		}
		leader := n.world.nodes[n.leader]
		own := slices.Clip(n.log)
		n.world.send(n, leader, func() { leader.addReplica(n.id, own) })
		n.subscribe(as, subscribeAgain)
	})
}

// addReplica adds a replica to this leader.
func (n *node) addReplica(by int, log []*Entry) {
	if !n.leads {
		return
	}
	n.replicas[by] = common(n.log, log)
	n.sendTo(by)
	n.commit()
}

// common returns how many entries two logs have in common. Equal entries always have equal entries before them.
func common(a, b []*Entry) int {
	n := min(len(a), len(b))
	for n > 0 && a[n-1] != b[n-1] {
		n--
	}
	return n
}

// sendToReplicas sends all replicas the entries that they do not have, or a message without entries.
func (n *node) sendToReplicas() {
	for _, other := range n.world.nodes {
		if _, ok := n.replicas[other.id]; ok {
			n.sendTo(other.id)
		}
	}
}

// sendTo sends a replica the entries that it does not have.
func (n *node) sendTo(id int) {
	to, ballot := n.world.nodes[id], n.epoch.Ballot
	log, committed := slices.Clip(n.log), n.committed
	n.world.send(n, to, func() { to.appendEntries(n, ballot, log, committed) })
}

// appendEntries adds entries to the log of a replica. It takes nothing from a leader of an older epoch than the one
// that it has promised. That leader would count the replica for its majority, and the next leader may not have the
// entry.
func (n *node) appendEntries(leader *node, ballot int, log []*Entry, committed int) {
	if ballot < n.promised || n.leader != leader.id {
		return
	}
	n.promised, n.done = max(n.promised, ballot), max(n.done, ballot)
	same := common(n.log, log)
	if same < len(n.log) {
		if same < n.applied { // the server has entries that the log does not have any more
			n.log = n.log[:same:same]
			n.world.Kill(n.id)
			n.world.host.Restart(n.id)
			return
		}
		n.log = n.log[:same:same]
	}
	n.log = append(n.log, log[same:]...)
	if committed > n.committed {
		n.committed = committed
		n.world.host.Changed(n.id)
	}
	has := len(n.log)
	n.world.send(n, leader, func() { leader.handleAck(n.id, ballot, has) })
	n.caughtUp()
}

// handleAck records how many entries a replica has. Answers of an earlier epoch do not count, because the replica may
// have removed entries since.
func (n *node) handleAck(by, ballot, entries int) {
	if _, ok := n.replicas[by]; !ok || !n.leads || n.epoch.Ballot != ballot {
		return
	}
	n.replicas[by] = max(n.replicas[by], entries)
	n.commit()
}

// commit commits the entries that a majority has, once there is one of this epoch among them. Without this rule, a node
// with a later epoch could become the leader and not have the older entries.
func (n *node) commit() {
	has := []int{len(n.log)}
	for id, entries := range n.replicas {
		if n.world.nodes[id].votes {
			has = append(has, entries)
		}
	}
	slices.Sort(has)
	slices.Reverse(has)
	need := n.world.size/2 + 1
	if len(has) < need {
		return
	}
	c := has[need-1]
	if c <= n.committed || n.log[c-1].Leader != n.epoch {
		return
	}
	n.committed = c
	n.become(Master)
	n.world.host.Changed(n.id)
	n.sendToReplicas()
}

// caughtUp gives a replica its final state when it has the log.
func (n *node) caughtUp() {
	if n.state != PreReplica {
		return
	}
	n.become(CatchingUp)
	as := n.replicate
	still := func(s State, do func()) func() {
		return func() {
			if n.replicate == as && n.state == s {
				do()
			}
		}
	}
	last := func() {
		n.slave = true
		n.become(Slave)
	}
	n.after(n.world.randomTime(catchingUp), still(CatchingUp, func() {
		switch {
		case n.readOnly:
			n.become(ReadOnlyReplica)
		case !n.votes:
			n.become(Clone)
		case n.slave:
			last()
		default:
			n.become(Clone)
			n.after(n.world.randomTime(catchingUp), still(Clone, last))
		}
	}))
}

// RolledBack returns the events that a leader without a majority has published, and that are
// not in the log of the current or last leader. An event that was written again later is included, with its old number.
func (w *World) RolledBack() []store.Record {
	kept := make(map[*Entry]bool)
	var newest *node
	for _, n := range w.nodes {
		if newest == nil || n.committed > newest.committed {
			newest = n
		}
	}
	for _, e := range newest.log[:newest.committed] {
		kept[e] = true
	}
	var gone []store.Record
	for _, e := range w.publishedAlone {
		if kept[e] {
			continue
		}
		kept[e] = true // only once
		for i := range e.Records {
			if e.Records[i].Kind == store.Event {
				gone = append(gone, e.Records[i])
			}
		}
	}
	return gone
}
