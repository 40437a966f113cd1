package core

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Node is a server without its network: the log, the writer and the readers.
type Node struct {
	Dialect  *Rules
	Log      *slog.Logger
	Store    store.Store
	Now      func() time.Time
	Access   *access.Control
	metadata metadataCache
	writer   *writer
	member   *Member // nil for a node without a cluster
	events   Events
	endpoint string // this node's address, as recorded in scavenge events

	GRPCRules *Rules // replaces Dialect for gRPC requests

	shuttingDown atomic.Bool               // set once the node rejects new requests
	scavenging   atomic.Pointer[uuid.UUID] // ID of the running scavenge, or nil
	Stop         <-chan struct{}
	running      sync.WaitGroup // tracks the writer and scavenge goroutines
}

// Config says how a node runs.
type Config struct {
	Dialect  *Rules
	Log      *slog.Logger
	Store    store.Store
	Now      func() time.Time // may be called by any goroutine
	NewID    func() uuid.UUID // is called by the writer's goroutine only
	Member   *Member          // nil for a node without a cluster
	Events   Events
	Endpoint string          // this node's address, as recorded in scavenge events
	Stop     <-chan struct{} // closed when the server starts shutting down
}

// Events holds the node's callbacks. They run on the writer's goroutine unless their comment says otherwise. First is
// always required, and a cluster node also needs BecameLeader and LostLeadership. BeforeScavenge may be nil.
type Events struct {
	// First returns the first events of a new log.
	First func() []FirstEvent
	// BecameLeader and LostLeadership are called when this node of a cluster becomes the leader, or is no longer the
	// leader.
	BecameLeader   func() error
	LostLeadership func()
	// BeforeScavenge waits until nobody needs the events that a scavenge may remove. A separate goroutine calls it.
	BeforeScavenge func(ctx context.Context) error
}

// FirstEvent is one of the first events of a new log.
type FirstEvent struct {
	Stream string
	Number int64
	Event  messages.NewEvent
}

// ErrClosed is returned when the server was closed.
var ErrClosed = errors.New("the server was closed")

// Open returns a node for a store. An empty store gets its first events. The caller then registers functions with
// OnCommit and calls Run.
func Open(cfg *Config) (*Node, error) {
	n := &Node{
		Dialect:   cfg.Dialect,
		Log:       cfg.Log,
		Store:     cfg.Store,
		Now:       cfg.Now,
		member:    cfg.Member,
		events:    cfg.Events,
		endpoint:  cfg.Endpoint,
		Stop:      cfg.Stop,
		GRPCRules: cfg.Dialect.forGRPC(),
	}
	n.Access = access.NewControl(access.Options{
		NoAnonymous: cfg.Dialect.NoAnonymous,
		MetaOfMeta:  cfg.Dialect.Generation >= Generation20,
	}, n.accessList, cfg.Log)

	n.writer = newWriter(n, cfg.NewID)
	n.OnCommit(n.accessChanged)
	return n, n.recover()
}

// Run starts the writer.
func (n *Node) Run() { n.running.Go(n.writer.run) }

// Close stops the writer and closes the store. No requests may be submitted once it has been called.
func (n *Node) Close() error {
	n.writer.close()
	n.running.Wait()
	return n.Store.Close()
}

// OnCommit registers a function that the writer calls after each commit, before it sends the replies. It gets the
// streams that have new events. The function must not block or keep the slice. Functions are called in the order of
// their registration, and all have to be registered before Run.
func (n *Node) OnCommit(f func(streams []string)) {
	n.writer.commitCallbacks = append(n.writer.commitCallbacks, f)
}

// InCluster reports whether this is a node of a cluster.
func (n *Node) InCluster() bool { return n.member != nil }

// Leadership returns the current term if this cluster node is the leader, and 0 otherwise.
func (n *Node) Leadership() uint64 { return n.member.term.Load() }

// Paused reports whether this node of a cluster is paused.
func (n *Node) Paused() bool { return n.member != nil && n.member.gate.IsClosed() }

// IsShuttingDown reports whether the node rejects requests because it was told to shut down.
func (n *Node) IsShuttingDown() bool { return n.shuttingDown.Load() }

// StopServing makes the node reject new requests. It returns false if it had already been called.
func (n *Node) StopServing() (first bool) { return n.shuttingDown.CompareAndSwap(false, true) }
