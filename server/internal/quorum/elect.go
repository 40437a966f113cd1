package quorum

import (
	"cmp"
	"time"

	"github.com/google/uuid"
)

// promise is a node's agreement to take part in an election. It carries the data needed to choose the leader.
type promise struct {
	node     int
	votes    bool
	ballot   int // the election number under which the node's last log entry was written
	entries  int
	leads    bool
	promoted bool
	priority int
	instance uuid.UUID
}

// compare ranks two election candidates. It returns a positive number if p would be the better leader.
func (p *promise) compare(o *promise) int {
	leads := func(p *promise) int {
		switch {
		case p.leads:
			return 2
		case p.promoted:
			return 1
		}
		return 0
	}

	return cmp.Or(cmp.Compare(p.ballot, o.ballot), cmp.Compare(p.entries, o.entries), cmp.Compare(leads(p), leads(o)),
		cmp.Compare(p.priority, o.priority), cmp.Compare(p.instance.String(), o.instance.String()), cmp.Compare(p.node, o.node))
}

// promise builds this node's agreement to join an election, with the facts by which the leader is chosen.
func (n *node) promise() promise {
	p := promise{
		node:     n.id,
		votes:    n.votes,
		ballot:   -1,
		entries:  len(n.log),
		leads:    n.leads,
		promoted: n == n.world.promoted,
		priority: n.priority,
		instance: n.instance,
	}
	if len(n.log) > 0 {
		p.ballot = n.log[len(n.log)-1].Leader.Ballot
	}
	return p
}

// needsElection reports whether this node should start an election: it has no leader, and no election is under way.
func (n *node) needsElection() bool {
	return n.promised <= n.decided && !n.leads && (n.leaderGone || n.state == Unknown)
}

// scheduleElection starts an election after a delay, if the node then still needs one and can see a majority.
func (n *node) scheduleElection(after time.Duration) {
	if n.electionPending {
		return
	}

	n.electionPending = true
	n.after(after, func() {
		n.electionPending = false
		if n.needsElection() && n.seesMajority() {
			n.coordinate()
		}
	})
}

// coordinate starts an election. It picks a new election number (ballot) and asks all other nodes to take part.
func (n *node) coordinate() {
	ballot := max(n.promised, n.decided) + 1
	for _, m := range n.view {
		ballot = max(ballot, m.Epoch.Ballot+1)
	}

	n.promised = ballot
	n.coordinating = ballot
	n.promises = []promise{n.promise()}
	for _, other := range n.world.nodes {
		if other != n {
			n.world.send(n, other, func() { other.answerCoordinator(n, ballot) })
		}
	}

	n.electAfterTimeout(ballot)
	n.countPromises()
}

// electAfterTimeout schedules a new election in case the election with the given number produces no result in time.
func (n *node) electAfterTimeout(ballot int) {
	n.after(electionTimeout+n.world.randomTime(electionDelay), func() {
		if n.promised == ballot && n.decided < ballot {
			if n.seesMajority() {
				n.coordinate()
			} else {
				n.electAfterTimeout(ballot)
			}
		}
	})
}

// answerCoordinator handles an invitation to an election. The node accepts only if the election's number (ballot) is
// higher than any it has accepted before.
func (n *node) answerCoordinator(coordinator *node, ballot int) {
	// Break a tie: if two nodes start elections with the same number, the one with the lower ID starts a new one at
	// once. Otherwise, they would reject each other, and both might wait for a timeout without getting a majority.
	isTie := n.coordinating == ballot && n.promised == ballot
	if isTie && n.id < coordinator.id {
		n.coordinate()
		return
	}

	// A rejection carries the ballot that we have accepted. If that is higher, the coordinator abandons its election.
	if ballot <= n.promised {
		promised := n.promised
		n.world.send(n, coordinator, func() {
			if coordinator.coordinating == ballot && coordinator.promised < promised {
				coordinator.promised = promised
				coordinator.coordinating = -1
				coordinator.electAfterTimeout(promised)
			}
		})
		return
	}

	n.promised = ballot
	p := n.promise()
	n.electAfterTimeout(ballot)
	n.world.send(n, coordinator, func() {
		if coordinator.coordinating == ballot && coordinator.promised == ballot {
			coordinator.promises = append(coordinator.promises, p)
			coordinator.countPromises()
		}
	})
}

// countPromises checks whether a majority has joined this node's election. If so, it picks the leader and announces the
// result.
func (n *node) countPromises() {
	votes := 0
	for _, p := range n.promises {
		if p.votes {
			votes++
		}
	}
	if !n.world.isMajority(votes) {
		return
	}

	// Wait briefly for more replies. Otherwise, we might replace a healthy leader just because it answered late.
	ballot := n.coordinating
	n.after(promiseWait, func() {
		if n.coordinating != ballot || n.promised != ballot {
			return
		}
		n.coordinating = -1

		best := n.promises[0]
		for _, p := range n.promises[1:] {
			if p.votes && (!best.votes || p.compare(&best) > 0) {
				best = p
			}
		}

		for _, other := range n.world.nodes {
			if other != n {
				n.world.send(n, other, func() { other.electionEnded(ballot, best.node) })
			}
		}
		n.electionEnded(ballot, best.node)
	})
}

// electionEnded makes the node lead or follow according to an election's result. It ignores outdated results.
func (n *node) electionEnded(ballot, leader int) {
	if ballot < n.promised || ballot <= n.decided {
		return
	}
	n.promised = ballot
	n.decided = ballot

	if leader == n.id {
		n.becomeLeader(ballot)
		return
	}
	if n.leads {
		n.stepDown()
	}
	n.followLeader(leader)
}

// becomeLeader makes this node the leader of a new epoch.
func (n *node) becomeLeader(ballot int) {
	n.leaderGone = false
	if n.leads {
		n.startEpoch(ballot)
		return
	}

	n.leader = n.id
	n.term++
	n.become(PreMaster)
	n.after(n.world.randomTime(takeoverDelay), func() {
		if n.state == PreMaster && n.promised == ballot && n.leader == n.id {
			n.leads = true
			n.replicas = make(map[int]int)
			n.startEpoch(ballot)
		}
	})
}

// startEpoch appends the record that starts a new epoch to the leader's log, and replicates it.
func (n *node) startEpoch(ballot int) {
	n.epoch = Epoch{Ballot: ballot, ID: n.world.randomID()}
	if len(n.log) > 0 {
		last := n.log[len(n.log)-1]
		n.epoch.Number = last.Leader.Number + 1
		n.epoch.Position = last.End
	}

	at := n.epoch.Position
	n.log = append(n.log, &Entry{Leader: n.epoch, StartsEpoch: true, Commit: at, End: at + EpochSize})
	n.world.host.Changed(n.id)
	n.sendToReplicas()
	n.commit()
}

// randomID returns a version 4 UUID from the seeded random source, so that simulations are reproducible.
func (w *World) randomID() (id uuid.UUID) {
	for i := range id {
		id[i] = byte(w.random.UintN(256))
	}
	id[6] = id[6]&0x0F | 0x40
	id[8] = id[8]&0x3F | 0x80
	return id
}

// stepDown returns the node to the Unknown state. A leader stops leading, and a replica forgets its leader.
func (n *node) stepDown() {
	if n.leads {
		n.exposed = 0
	}
	// Before 20.6, an EventStoreDB leader that loses its role lets clients read even its uncommitted entries. So do we.
	if n.leads && !n.replaced && !n.world.onlyCommitted {
		n.exposed = len(n.log)
		n.world.publishedUncommitted = append(n.world.publishedUncommitted, n.log[n.committed:]...)
	}

	n.leads = false
	n.replicas = nil
	n.leader = nobody
	n.leaderGone = false
	n.resigning = false
	n.replaced = false
	n.term++
	n.become(Unknown)
}
