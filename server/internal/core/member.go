package core

import (
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/base/gate"
	"github.com/goeventstore/eventstore/server/internal/quorum"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Cluster is what the writer of a node needs from its cluster.
type Cluster interface {
	// Lock locks the cluster and returns its state as of now. Unlock ends the use of it.
	Lock() *quorum.World
	Unlock()
	// Notify tells a node that something has changed. The caller has the lock.
	Notify(node int)
	// Node returns a running node, nil if it does not run. The caller has the lock.
	Node(id int) *Node
}

// Member connects a node with its cluster, from one start of the node to the next.
type Member struct {
	cluster       Cluster
	id            int
	store         *store.Memory
	gate          *gate.Gate
	stagedAtStart int // how many entries of the cluster's log the store had when the node started
	// changed tells the writer that the state of the cluster has changed. Senders do not block, and nobody closes it.
	changed   chan struct{}
	term      atomic.Uint64 // the term in which this node leads and writes, else 0
	published atomic.Int64  // how many entries of the cluster's log can be read on this node

	// The cluster's lock guards these.
	ended   bool
	replies []leaderReply // to the requests that this node has forwarded
}

// NewMember returns the connection of a node whose store has the first taken entries of the cluster's log.
func NewMember(c Cluster, id int, log *store.Memory, taken int, g *gate.Gate) *Member {
	return &Member{cluster: c, id: id, store: log, stagedAtStart: taken, gate: g, changed: make(chan struct{}, 1)}
}

// Wake tells the writer that the state of the cluster has changed.
func (m *Member) Wake() { Signal(m.changed) }

// End says that the node has ended. The caller has the cluster's lock.
func (m *Member) End() { m.ended = true }

// Published reports whether the first entries of the cluster's log can be read on this node.
func (m *Member) Published(entries int) bool { return m.published.Load() >= int64(entries) }

// leadership returns the term in which this node leads and writes, 0 if it does not lead.
func (m *Member) leadership() uint64 { return m.term.Load() }
