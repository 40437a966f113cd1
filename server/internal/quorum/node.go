package quorum

import (
	"slices"
	"time"

	"github.com/google/uuid"
)

// State is the role of a node. The names come from the EventStoreDB versions that speak of masters and slaves.
type State string

// The states, with their names in the gossip document.
const (
	Initializing    State = "Initializing"
	Unknown         State = "Unknown"
	PreReplica      State = "PreReplica"
	CatchingUp      State = "CatchingUp"
	Clone           State = "Clone"
	Slave           State = "Slave"
	PreMaster       State = "PreMaster"
	Master          State = "Master"
	Manager         State = "Manager"
	ReadOnlyReplica State = "ReadOnlyReplica"
)

const nobody = -1

// node holds the election and replication state of one simulated cluster member.
type node struct {
	world    *World
	id       int
	votes    bool
	readOnly bool
	priority int

	// These fields simulate the node's disk, so they survive a crash.
	log       []*Entry
	committed int // the number of log entries known to be committed
	promised  int // the highest election number (ballot) that the node has agreed to take part in
	decided   int // the highest election number (ballot) whose winner the node knows

	up, paused bool
	partition  int // identifies the network partition; only nodes with equal values can communicate
	postponed  []postponedCall
	starts     uint64 // changes on each start, which invalidates older timers and messages
	pauses     uint64 // changes on each pause, which invalidates the timeouts of earlier pauses

	state        State
	instance     uuid.UUID
	leader       int  // the ID of the last known leader
	leaderGone   bool // true if the node believes that its leader is down or unreachable
	applied      int  // the number of log entries that the node's server has stored
	view         []Member
	rounds       int // counts the gossip rounds since the node started
	gossipOffset int // randomizes which peer the node gossips with first

	electionPending bool // true while a timer to start an election is running
	coordinating    int  // the number of the election that this node coordinates, or -1
	promises        []promise
	noMajoritySince time.Time // when the node lost contact with the majority, or zero
	epoch           Epoch     // the latest epoch in which this node was the leader
	leads           bool
	resigning       bool        // true while the leader rejects new writes before it steps down
	replaced        bool        // true if the leader steps down on request; it then keeps uncommitted entries hidden
	exposed         int         // how many log entries clients may read after step-down, even uncommitted ones
	replicas        map[int]int // maps each subscribed replica's ID to the length of its log
	term            uint64      // grows when the node gains or drops a leader, so that stale timers do nothing
	wasSlave        bool        // true if the node has reached the Slave state since it started
}

// Member is what a node knows about a node of the cluster, including itself.
type Member struct {
	Node     int
	Known    bool // false until there is any gossip about the node
	Instance uuid.UUID
	Time     time.Time // when this information was recorded
	State    State
	Alive    bool
	Commit   int64 // the position of the node's last commit
	Writer   int64 // the position of the end of the node's log
	Epoch    Epoch
	Priority int
	ReadOnly bool
}

func placeholder(id int, now time.Time) Member {
	return Member{Node: id, Time: now, State: Manager, Alive: true, Commit: -1, Writer: -1, Epoch: NoEpoch}
}

// self returns the node's current description of itself for gossip.
func (n *node) self() Member {
	m := Member{
		Node:     n.id,
		Known:    true,
		Instance: n.instance,
		Time:     n.world.now,
		State:    n.state,
		Alive:    true,
		Commit:   -1,
		Epoch:    NoEpoch,
		Priority: n.priority,
		ReadOnly: n.readOnly,
	}

	if len(n.log) > 0 {
		last := n.log[len(n.log)-1]
		m.Writer = last.End
		m.Epoch = last.Leader
	}
	if n.committed > 0 {
		m.Commit = n.log[n.committed-1].Commit
	}
	return m
}

// become moves the node to state s and notifies its server. It does nothing if the node is already in that state.
func (n *node) become(s State) {
	if n.state != s {
		n.state = s
		n.view[n.id] = n.self()
		n.world.host.Changed(n.id)
	}
}

// Status is what the server of a node needs to know.
type Status struct {
	State     State
	Leads     bool // the node accepts writes; a deposed leader does so until it learns of its successor
	Resigning bool // the node is still the leader, but rejects new writes
	Exposed   int  // how many entries a leader that has stepped down publishes, committed or not
	Epoch     Epoch
	Term      uint64   // changes with each leader, but not with each epoch
	Leader    int      // the ID of the leader that the node reports, or negative if there is none
	Committed int      // how many entries are committed
	Log       []*Entry // all entries; valid until the next call of a method of World
}

// Status returns what the server of a node needs to know.
func (w *World) Status(id int) Status {
	n := w.nodes[id]
	leader := n.leader
	if n.state == Unknown {
		leader = nobody
	}

	return Status{
		State:     n.state,
		Leads:     n.state == Master,
		Resigning: n.resigning,
		Exposed:   n.exposed,
		Epoch:     n.epoch,
		Term:      n.term,
		Leader:    leader,
		Committed: n.committed,
		Log:       n.log,
	}
}

// IsStable reports whether a node has reached a stable state, which it leaves only if the cluster changes.
func (w *World) IsStable(id int) bool {
	switch n := w.nodes[id]; n.state {
	case Master, Slave, ReadOnlyReplica:
		return true
	case Clone:
		return !n.votes
	default:
		return false
	}
}

// Applied records how many log entries a node's server has stored.
func (w *World) Applied(id, entries int) { w.nodes[id].applied = entries }

// View returns a running node's view of all cluster members, which it reports as gossip.
func (w *World) View(id int) []Member {
	n := w.nodes[id]
	n.view[id] = n.self()
	return slices.Clone(n.view)
}

// Up reports whether a node is running. A paused node counts as running.
func (w *World) Up(id int) bool { return w.nodes[id].up }

// Paused reports whether a node is paused.
func (w *World) Paused(id int) bool { return w.nodes[id].paused }

// Nodes returns the number of nodes.
func (w *World) Nodes() int { return len(w.nodes) }

// Prefer sets the priority of a node, which breaks ties in elections between nodes with equal logs.
func (w *World) Prefer(id, priority int) { w.nodes[id].priority = priority }
