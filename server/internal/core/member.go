package core

import (
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/base/gate"
	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/server/internal/quorum"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Cluster is what the writer of a node needs from its cluster.
type Cluster interface {
	// Lock locks the cluster and returns its current state, which is valid until Unlock.
	Lock() *quorum.World
	Unlock()
	// Changed tells a node that something has changed. The caller has the lock.
	Changed(node int)
	// Node returns the node with this ID, or nil if it is not running. The caller must hold the lock.
	Node(id int) *Node
}

// Member connects a node to its cluster. A node gets a new Member each time it starts.
type Member struct {
	cluster       Cluster
	id            int
	store         *store.Memory
	gate          *gate.Gate
	stagedAtStart int // how many replicated log entries this node already had when it started
	// changed wakes the writer when the cluster's state changes. Sends never block, and the channel is never closed.
	changed   chan struct{}
	term      atomic.Uint64 // the current term while this node is the leader, otherwise 0
	published atomic.Int64  // how many replicated log entries are readable on this node

	// The fields below are guarded by the cluster's lock.
	stopped bool
	replies []leaderReply // the leader's answers to forwarded requests, waiting to be relayed
}

// NewMember returns the Member for a starting node. stored is how many replicated log entries its store already has.
func NewMember(c Cluster, id int, log *store.Memory, stored int, g *gate.Gate) *Member {
	return &Member{cluster: c, id: id, store: log, stagedAtStart: stored, gate: g, changed: make(chan struct{}, 1)}
}

// Wake tells the writer that the state of the cluster has changed.
func (m *Member) Wake() { wake.Up(m.changed) }

// Stop marks the node as stopped. The caller must hold the cluster's lock.
func (m *Member) Stop() { m.stopped = true }

// Published reports whether at least this many replicated log entries are readable on this node.
func (m *Member) Published(entries int) bool { return m.published.Load() >= int64(entries) }
