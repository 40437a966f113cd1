package quorum

import (
	"slices"
	"time"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// Propose appends an entry that the leader's server has stored to the leader's log, and starts replicating it. The
// server must already have stored all earlier entries.
func (w *World) Propose(id int, e *Entry) {
	n := w.nodes[id]
	e.Leader = n.epoch
	n.log = append(n.log, e)
	n.applied = len(n.log)
	n.sendToReplicas()
	n.commit()
}

// followLeader makes the node a replica of the given leader. The node keeps its existing log.
func (n *node) followLeader(leader int) {
	if n.leader == leader && !n.leaderGone && (n.state == Slave || n.state == Clone || n.state == ReadOnlyReplica) {
		return // the same leader was reelected, and this node already follows it
	}

	n.leader = leader
	n.leaderGone = false
	n.term++
	n.become(PreReplica)
	n.subscribe(n.term, n.world.randomTime(subscribeDelay))
}

// subscribe asks the leader, after a delay, to start sending its log. It retries until the leader responds or changes.
func (n *node) subscribe(term uint64, after time.Duration) {
	n.after(after, func() {
		if n.term != term || n.state != PreReplica {
			return
		}

		leader := n.world.nodes[n.leader]
		own := slices.Clip(n.log)
		n.world.send(n, leader, func() { leader.addReplica(n.id, own) })
		n.subscribe(term, resubscribeInterval)
	})
}

// addReplica handles a replica's subscription on the leader. Replication resumes after the entries that both logs
// share.
func (n *node) addReplica(replica int, log []*Entry) {
	if !n.leads {
		return
	}
	n.replicas[replica] = commonPrefix(n.log, log)
	n.sendTo(replica)
	n.commit()
}

// commonPrefix returns the length of the common prefix of two logs. It can search backward, because logs that share an
// entry also share all earlier entries.
func commonPrefix(a, b []*Entry) int {
	n := min(len(a), len(b))
	for n > 0 && a[n-1] != b[n-1] {
		n--
	}
	return n
}

// sendToReplicas sends the leader's log and commit count to every subscribed replica, even if nothing is new.
func (n *node) sendToReplicas() {
	for _, other := range n.world.nodes {
		if _, ok := n.replicas[other.id]; ok {
			n.sendTo(other.id)
		}
	}
}

// sendTo sends the leader's log and commit count to one replica, which appends the entries that it lacks.
func (n *node) sendTo(id int) {
	to, ballot := n.world.nodes[id], n.epoch.Ballot
	log, committed := slices.Clip(n.log), n.committed
	n.world.send(n, to, func() { to.appendEntries(n, ballot, log, committed) })
}

// appendEntries updates a replica's log to match the leader's log, and acknowledges the new length.
func (n *node) appendEntries(leader *node, ballot int, log []*Entry, committed int) {
	// Ignore the leader once we have joined a newer election. Otherwise, it could use our acknowledgment to commit an
	// entry that the next leader does not have.
	if ballot < n.promised || n.leader != leader.id {
		return
	}
	n.promised = max(n.promised, ballot)
	n.decided = max(n.decided, ballot)

	same := commonPrefix(n.log, log)
	if same < len(n.log) {
		// This node's database already holds entries that the leader lacks. Only a restart can discard them.
		if same < n.applied {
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

// handleAck records how many entries a replica has, and commits what it can. It ignores acknowledgments from an earlier
// epoch, because the replica may have truncated its log since.
func (n *node) handleAck(replica, ballot, entries int) {
	if _, ok := n.replicas[replica]; !ok || !n.leads || n.epoch.Ballot != ballot {
		return
	}
	n.replicas[replica] = max(n.replicas[replica], entries)
	n.commit()
}

// commit marks the entries that a majority of the voting nodes has stored as committed.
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

	// Commit only up to an entry of the current epoch. An older entry is not safe even on a majority, because a node
	// that lacks it but has an entry from a later epoch could still be elected.
	c := has[need-1]
	if c <= n.committed || n.log[c-1].Leader != n.epoch {
		return
	}

	n.committed = c
	n.become(Master)
	n.world.host.Changed(n.id)
	n.sendToReplicas()
}

// caughtUp is called when a replica has received the leader's log. A replica that is still joining enters the
// CatchingUp state, and after short delays becomes a follower, clone or read-only replica.
func (n *node) caughtUp() {
	if n.state != PreReplica {
		return
	}
	n.become(CatchingUp)

	term := n.term
	ifStillIn := func(s State, do func()) func() {
		return func() {
			if n.term == term && n.state == s {
				do()
			}
		}
	}
	becomeSlave := func() {
		n.wasSlave = true
		n.become(Slave)
	}

	n.after(n.world.randomTime(catchUpDelay), ifStillIn(CatchingUp, func() {
		switch {
		case n.readOnly:
			n.become(ReadOnlyReplica)
		case !n.votes:
			n.become(Clone)
		case n.wasSlave:
			becomeSlave()
		default:
			n.become(Clone)
			n.after(n.world.randomTime(catchUpDelay), ifStillIn(Clone, becomeSlave))
		}
	}))
}

// RolledBack returns the events that a leader published without a majority and that are not in the committed log of the
// current or last leader. An event that was later written again is still included, with its old number.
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

	var lost []store.Record
	for _, e := range w.publishedUncommitted {
		if kept[e] {
			continue
		}
		kept[e] = true // only once
		for i := range e.Records {
			if e.Records[i].Kind == store.Event {
				lost = append(lost, e.Records[i])
			}
		}
	}
	return lost
}
