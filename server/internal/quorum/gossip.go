package quorum

import "slices"

// tick runs one gossip round and schedules the next. The node exchanges views with one peer, chosen round-robin.
func (n *node) tick() {
	n.rounds++
	interval := gossipInterval
	if n.rounds < initialGossipRounds {
		interval = initialGossipInterval
	}
	n.after(interval, n.tick)

	if others := len(n.view) - 1; others > 0 {
		to := (n.rounds + n.gossipOffset) % others
		if to >= n.id {
			to++
		}
		n.sendGossip(n.world.nodes[to], true)
	}

	if n.leads {
		n.sendToReplicas()
	}
	n.considerElection()
}

// sendGossip sends this node's view of the cluster to a peer. If answer is true, the peer sends its own view back.
func (n *node) sendGossip(to *node, answer bool) {
	n.view[n.id] = n.self()
	view := slices.Clone(n.view)
	if n.rounds <= 1 {
		view[n.id].State = Initializing
	}

	if !to.up || !n.world.connected(n, to) {
		// The peer is unreachable. If we had only assumed it to be alive, without any news of it, mark it as dead.
		if m := &n.view[to.id]; m.Alive && !m.Known {
			m.Alive = false
			m.Time = n.world.now
		}
		return
	}

	n.world.send(n, to, func() {
		to.receiveGossip(n.id, view)
		if answer {
			to.sendGossip(n, false)
		}
	})
}

// receiveGossip merges a peer's view of the cluster into this node's view. For each member, the newer information wins.
// The peer's information about itself always wins.
func (n *node) receiveGossip(from int, view []Member) {
	for i, m := range view {
		own := &n.view[i]
		switch {
		case i == n.id || !m.Known:
		case i == from, !own.Known, m.Time.After(own.Time):
			*own = m
		}
	}

	if n.leads {
		n.inviteReplica(view[from])
		for _, m := range view {
			if m.Alive && m.State == Master && m.Node != n.id && m.Epoch.Ballot > n.epoch.Ballot {
				n.stepDown()
				break
			}
		}
	}

	n.checkMajority()
	n.considerElection()
}

// inviteReplica asks a replica to subscribe to this leader, unless it is subscribed already. This recovers a replica
// that has missed an election or has not noticed that the leader dropped it.
func (n *node) inviteReplica(m Member) {
	switch m.State {
	case PreReplica, CatchingUp, Clone, Slave, ReadOnlyReplica:
	default:
		return
	}
	if _, ok := n.replicas[m.Node]; ok {
		return
	}

	to, ballot := n.world.nodes[m.Node], n.epoch.Ballot
	n.world.send(n, to, func() {
		switch {
		case to.state == Unknown: // the node will start an election itself
		case to.leader != n.id:
			to.electionEnded(ballot, n.id)
		case to.state != PreReplica:
			to.leaderGone = true
			to.followLeader(n.id)
		}
	})
}

// seesLeader reports whether, according to gossip, another node is alive and is the leader.
func (n *node) seesLeader() bool {
	return slices.ContainsFunc(n.view, func(m Member) bool { return m.Alive && m.State == Master && m.Node != n.id })
}

// considerElection schedules an election if the node has no live leader but can see a majority.
func (n *node) considerElection() {
	switch {
	case n.electionPending || n.leads || !n.seesMajority():
	case !n.votes && !n.seesLeader():
	case n.state == Unknown && n.seesLeader():
		n.scheduleElection(n.world.randomTime(rejoinDelay))
	case n.state == Unknown:
		n.scheduleElection(n.world.randomTime(joinDelay))
	case n.leaderGone:
		n.scheduleElection(n.world.mostlyShortTime(electionDelay))
	}
}
