package quorum

import (
	"time"

	"github.com/google/uuid"
)

// State is the role of a node. The names are those of versions with masters and slaves.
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

// node is a node of the cluster.
type node struct {
	world    *World
	id       int
	votes    bool
	readOnly bool
	priority int

	// These are on disk, and survive Kill.
	log       []*Entry
	committed int // how many entries are known to be committed
	promised  int // the highest ballot that it has promised
	done      int // the highest ballot whose result it knows

	up, paused bool
	group      int // nodes of the same group reach each other
	held       []held
	starts     uint64 // changes with each start
	pauses     uint64 // changes with each pause

	state        State
	instance     uuid.UUID
	leader       int  // the last one that it knew
	leaderGone   bool // the leader is gone, as far as the node knows
	applied      int  // how many entries its server has in its store
	view         []Member
	rounds       int // of gossip
	gossipOffset int // selects the node to begin gossip with

	electionPending bool // an election is about to begin
	round           int  // the ballot that it coordinates
	promises        []promise
	noMajoritySince time.Time // when it lost its majority
	epoch           Epoch     // the epoch in which it leads
	leads           bool
	resigning       bool        // it leads, but takes no more writes
	replaced        bool        // it was asked to make way, so it publishes only committed entries when it steps down
	exposed         int         // how many entries its server publishes, committed or not, since it has stepped down
	replicas        map[int]int // how many entries each replica has, by node
	replicate       uint64      // changes with each leader that it subscribes to
	slave           bool        // it was a slave before
}

// Member is what a node knows about a node of the cluster, including itself.
type Member struct {
	Node     int
	Known    bool // false if nothing was heard from the node yet
	Instance uuid.UUID
	Time     time.Time // when this was known
	State    State
	Alive    bool
	Commit   int64 // positions
	Writer   int64
	Epoch    Epoch
	Priority int
	ReadOnly bool
}

func placeholder(id int, now time.Time) Member {
	return Member{Node: id, Time: now, State: Manager, Alive: true, Commit: -1, Writer: -1, Epoch: NoEpoch}
}

// self returns what the node says about itself.
func (n *node) self() Member {
	m := Member{
		Node: n.id, Known: true, Instance: n.instance, Time: n.world.now, State: n.state, Alive: true, Commit: -1,
		Epoch: NoEpoch, Priority: n.priority, ReadOnly: n.readOnly,
	}
	if len(n.log) > 0 {
		last := n.log[len(n.log)-1]
		m.Writer, m.Epoch = last.End, last.Leader
	}
	if n.committed > 0 {
		m.Commit = n.log[n.committed-1].Commit
	}
	return m
}

// become changes the state of the node.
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
	Leads     bool // it takes writes; a leader does so until it learns that there is another one
	Resigning bool // it leads, but refuses new writes
	Exposed   int  // how many entries a leader that has stepped down publishes, committed or not
	Epoch     Epoch
	Term      uint64   // changes with each leader, but not with each epoch
	Leader    int      // the leader that it names, negative if there is none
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
		State: n.state, Leads: n.state == Master, Resigning: n.resigning, Exposed: n.exposed, Epoch: n.epoch, Term: n.replicate,
		Leader: leader, Committed: n.committed, Log: n.log,
	}
}

// Settled reports whether the node stays in its state if nothing happens.
func (w *World) Settled(id int) bool {
	switch n := w.nodes[id]; n.state {
	case Master, Slave, ReadOnlyReplica:
		return true
	case Clone:
		return !n.votes
	default:
		return false
	}
}

// Applied says how many entries of its log the server of a node has in its store.
func (w *World) Applied(id, entries int) { w.nodes[id].applied = entries }

// View returns the gossip of a running node.
func (w *World) View(id int) []Member {
	n := w.nodes[id]
	n.view[id] = n.self()
	return append([]Member(nil), n.view...)
}

// Up reports whether a node runs. A paused node does.
func (w *World) Up(id int) bool { return w.nodes[id].up }

// Paused reports whether a node is paused.
func (w *World) Paused(id int) bool { return w.nodes[id].paused }

// Nodes returns the number of nodes.
func (w *World) Nodes() int { return len(w.nodes) }

// Prefer sets the priority of a node. It decides elections between nodes with equal logs.
func (w *World) Prefer(id, priority int) { w.nodes[id].priority = priority }
