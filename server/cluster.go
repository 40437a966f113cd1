package server

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/gate"
	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/httpapi"
	"github.com/goeventstore/eventstore/server/internal/quorum"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Cluster is a cluster of servers in one process, for tests and demos. It keeps its data in memory. Each node has its
// own ports and its own log, and serves reads from what it has replicated from the leader. Elections, replication and
// gossip are simulated with the timing of a real cluster, so a leader can fail with events that it has accepted but not
// yet replicated. In dialects 20.10 and later, such events were never acknowledged or delivered to a client. For older
// dialects, see [Cluster.RolledBack].
//
// Nodes are numbered from 0 in the order in which they were added. The methods are safe for concurrent use.
type Cluster struct {
	cfg Config
	log *slog.Logger

	wake     chan struct{} // tells the simulation loop to recompute its timer
	stop     chan struct{}
	electing chan struct{} // a semaphore that lets only one Elect call run at a time
	running  sync.WaitGroup
	closing  sync.Once
	err      error

	mu            sync.Mutex
	world         *quorum.World // simulates elections, replication and gossip
	slots         []*nodeSlot
	toNotify      map[int]bool   // the nodes that have not been notified of a state change yet
	rewriteGossip GossipRewriter // lets a test alter gossip responses; may be nil
	rewriteHint   HintRewriter   // lets a test alter redirects to the leader; may be nil
	changedCh     chan struct{}  // closed and replaced whenever a node's state changes, to wake waiters
	closed        bool
}

// nodeSlot holds what the cluster keeps about a node across restarts, such as its addresses, and points to the node
// while it is running. The cluster's lock guards the fields.
type nodeSlot struct {
	cfg        Config
	identity   httpapi.Identity
	node       *clusterNode // nil while the node is down
	restarting bool         // the node has stopped itself and will restart after a delay
}

// portStep is added to each fixed port in Config for every further node, so that the nodes' ports do not collide.
const portStep = 10

// restartDelay is how long a node that has stopped itself stays down before it restarts.
const restartDelay = time.Second

// ErrNoNode is returned if the cluster has no node with the given number, or if that node is not running.
var ErrNoNode = errors.New("no such node")

// StartCluster starts a cluster whose nodes all use cfg. If an address has a fixed port, the first node gets that port
// and each following node adds 10. Config.DB must be empty, because the nodes keep their logs in memory.
//
// The nodes accept connections as soon as StartCluster returns, but the first election takes a second or two. Until
// then they reject writes and all credentials, as a new real cluster does. Clients that use gossip discovery wait for
// the leader. For other clients, call [Cluster.WaitReady] first.
func StartCluster(nodes int, cfg Config) (*Cluster, error) {
	switch {
	case nodes < 1:
		return nil, fmt.Errorf("a cluster needs at least one node, not %d", nodes)
	case cfg.DB != "":
		return nil, errors.New("Config.DB must be empty: the nodes of a cluster keep their data in memory")
	case cfg.HTTP == Off:
		return nil, errors.New("Config.HTTP must not be Off: the nodes of a cluster gossip over HTTP")
	}

	cfg = cfg.withDefaults()
	c := &Cluster{
		cfg:       cfg,
		log:       cfg.Logger,
		wake:      make(chan struct{}, 1),
		stop:      make(chan struct{}),
		electing:  make(chan struct{}, 1),
		toNotify:  make(map[int]bool),
		changedCh: make(chan struct{}),
	}

	id := uuid.New()
	seed := binary.BigEndian.Uint64(id[:])
	c.world = quorum.New(nodes, seed, time.Now(), (*clusterHost)(c))
	if !cfg.Dialect.rules().PublishesUncommitted() {
		c.world.PublishOnlyCommitted()
	}

	for id := range nodes {
		slot, err := c.newSlot(id)
		if err != nil {
			return nil, errors.Join(err, c.Close())
		}
		c.slots = append(c.slots, slot)
	}

	if err := c.startAll(); err != nil {
		return nil, errors.Join(err, c.Close())
	}

	c.running.Go(c.run)
	c.log.LogAttrs(context.Background(), slog.LevelWarn, "all cluster nodes run in one process: use this cluster only for tests and demos",
		slog.Int("nodes", nodes))
	return c, nil
}

// startAll starts all nodes under one lock, so that no node gossips before every address is known.
func (c *Cluster) startAll() error {
	w := c.lock()
	defer c.unlock()

	for id := range c.slots {
		if err := c.start(w, id); err != nil {
			return err
		}
	}
	return nil
}

// newSlot creates the slot for a new node and derives the node's ports from its number. Port 0 stays 0, so that a free
// port is chosen when the node first starts.
func (c *Cluster) newSlot(id int) (*nodeSlot, error) {
	slot := &nodeSlot{cfg: c.cfg}
	for _, addr := range []*string{&slot.cfg.TCP, &slot.cfg.HTTP, &slot.cfg.Secure} {
		if *addr == "" {
			continue
		}

		host, port, err := net.SplitHostPort(*addr)
		if err != nil {
			return nil, err
		}
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil {
			return nil, err
		}

		if n > 0 {
			n += uint64(id) * portStep
		}
		*addr = net.JoinHostPort(host, strconv.FormatUint(n, 10))
	}
	return slot, nil
}

// clusterHost lets the simulation and the nodes call back into the cluster. It implements quorum.Host and core.Cluster.
// Every method except Lock requires the cluster's lock to be held.
type clusterHost Cluster

// Changed implements quorum.Host and core.Cluster.
func (h *clusterHost) Changed(node int) { h.toNotify[node] = true }

// Lock implements core.Cluster.
func (h *clusterHost) Lock() *quorum.World { return (*Cluster)(h).lock() }

// Unlock implements core.Cluster.
func (h *clusterHost) Unlock() { (*Cluster)(h).unlock() }

// Node implements core.Cluster.
func (h *clusterHost) Node(id int) *core.Node {
	if n := h.slots[id].node; n != nil {
		return n.server.core
	}
	return nil
}

// Restart implements quorum.Host. It stops the node in the background and starts it again after a short delay.
func (h *clusterHost) Restart(node int) {
	c := (*Cluster)(h)
	c.toNotify[node] = true

	n := c.slots[node].node
	if n == nil || c.closed {
		return
	}

	c.slots[node].restarting = true
	c.running.Go(func() {
		c.log.LogAttrs(context.Background(), slog.LevelWarn, "restarting a node that has events the cluster rolled back", slog.Int("node", node))
		c.stopNodeAndLog(node, n)

		select {
		case <-time.After(restartDelay):
		case <-c.stop:
			return
		}

		if err := c.finishRestart(node); err != nil {
			c.log.LogAttrs(context.Background(), slog.LevelError, "node restart failed", slog.Int("node", node), slog.Any("err", err))
		}
	})
}

// finishRestart completes a node's automatic restart. It does nothing if the node was killed or started in the
// meantime, or if the cluster is closed.
func (c *Cluster) finishRestart(id int) error {
	w := c.lock()
	defer c.unlock()
	if c.closed || !c.slots[id].restarting {
		return nil
	}
	return c.start(w, id)
}

// run drives the simulation in real time until the cluster is closed. It sleeps until the next simulated event is due.
func (c *Cluster) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		select {
		case <-timer.C:
		case <-c.wake:
		case <-c.stop:
			return
		}

		w := c.lock()
		next, ok := w.Next()
		c.notifyNodes()
		c.mu.Unlock() // not c.unlock(), which also signals c.wake and would make this loop spin
		if ok {
			timer.Reset(time.Until(next))
		}
	}
}

// lock locks the cluster and returns its simulation, after advancing the simulation to the current time.
func (c *Cluster) lock() *quorum.World {
	c.mu.Lock()
	c.world.Advance(time.Now())
	return c.world
}

// unlock notifies the nodes whose state has changed, and unlocks the cluster. It also wakes the simulation loop,
// because the caller may have scheduled an earlier event.
func (c *Cluster) unlock() {
	c.notifyNodes()
	c.mu.Unlock()
	wake.Up(c.wake)
}

// notifyNodes updates the role of each node whose state has changed, and wakes the node. The caller must hold the
// cluster's lock.
func (c *Cluster) notifyNodes() {
	if len(c.toNotify) == 0 {
		return
	}

	for id := range c.toNotify {
		if n := c.slots[id].node; n != nil {
			n.updateRole()
			n.Wake()
		}
	}
	clear(c.toNotify)

	close(c.changedCh)
	c.changedCh = make(chan struct{})
}

// Start restarts a node that is down. The node keeps its log and addresses, and rejoins the cluster.
func (c *Cluster) Start(id int) error {
	w := c.lock()
	defer c.unlock()

	if c.closed {
		return core.ErrClosed
	}
	if !c.exists(id) {
		return ErrNoNode
	}

	return c.start(w, id)
}

// start starts the server of a node, unless it is already running. The caller must hold the cluster's lock.
func (c *Cluster) start(w *quorum.World, id int) error {
	slot := c.slots[id]
	if slot.node != nil {
		return nil
	}
	slot.restarting = false

	// Rebuild the node's store from the committed part of its simulated log.
	log := store.NewMemory(0)
	status := w.Status(id)
	for _, e := range status.Log[:status.Committed] {
		if err := log.Stage(e.End, e.Stored()...); err != nil {
			return err
		}
	}
	if err := log.Commit(); err != nil {
		return err
	}

	n := &clusterNode{cluster: c, id: id, gate: gate.New(), done: make(chan struct{})}
	n.Member = core.NewMember((*clusterHost)(c), id, log, status.Committed, n.gate)

	cfg := slot.cfg
	cfg.node = n
	cfg.Listen = n.gate.Listen(c.cfg.Listen)
	n.role.Store(&nodeRole{state: quorum.Unknown})
	s, err := start(&cfg, log)
	if err != nil {
		return fmt.Errorf("node %d: %w", id, err)
	}

	n.server = s
	slot.identity = s.http.NodeIdentity()
	s.pinAddresses(&slot.cfg) // the node keeps its ports when it restarts
	slot.node = n
	w.Start(id, slot.identity.Instance)
	n.updateRole()

	// A client can ask the server to shut down. The cluster must then mark the node as down.
	c.running.Go(func() {
		select {
		case <-s.Done():
			c.stopNodeAndLog(id, n)
		case <-n.done:
		}
	})
	return nil
}

// removeNode takes n out of the cluster and marks it as stopped. If a restart has already put a newer node in the slot,
// that node keeps running.
func (c *Cluster) removeNode(id int, n *clusterNode) {
	w := c.lock()
	if c.slots[id].node == n {
		c.slots[id].node = nil
		w.Kill(id)
	}
	n.Stop()
	c.unlock()
}

// stopNode stops a node and waits for its goroutines to exit. Clients get no warning: their connections just close.
func (c *Cluster) stopNode(id int, n *clusterNode) error {
	c.removeNode(id, n)
	n.gate.Open() // unblock the goroutines of a paused node, so that they can exit
	err := n.server.Close()
	n.closeOnce.Do(func() { close(n.done) })
	return err
}

// stopNodeAndLog stops a node and logs any error. It is for goroutines that have no caller to return the error to.
func (c *Cluster) stopNodeAndLog(id int, n *clusterNode) {
	if err := c.stopNode(id, n); err != nil {
		c.log.LogAttrs(context.Background(), slog.LevelError, "node did not shut down cleanly", slog.Int("node", id), slog.Any("err", err))
	}
}

// exists reports whether id is the number of a node. The caller must hold the cluster's lock.
func (c *Cluster) exists(id int) bool { return id >= 0 && id < len(c.slots) }

// isRunning reports whether id is the number of a running node. The caller must hold the cluster's lock.
func (c *Cluster) isRunning(id int) bool { return c.exists(id) && c.slots[id].node != nil }

// node returns the node with the given number, or ErrNoNode if it does not exist or is down.
func (c *Cluster) node(id int) (*clusterNode, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isRunning(id) {
		return nil, ErrNoNode
	}
	return c.slots[id].node, nil
}

// AddClone starts an additional node that does not count toward the quorum, and returns its number.
func (c *Cluster) AddClone() (int, error) { return c.add(false) }

// AddReadOnlyReplica starts an additional node that rejects writes, and returns its number. Real servers support
// read-only replicas since version 20.
func (c *Cluster) AddReadOnlyReplica() (int, error) { return c.add(true) }

// add starts a new non-voting node and returns its number.
func (c *Cluster) add(readOnly bool) (int, error) {
	w := c.lock()
	id := len(c.slots)
	slot, err := c.newSlot(id)
	if err != nil {
		c.unlock()
		return id, err
	}
	c.slots = append(c.slots, slot)
	w.Add(readOnly)
	c.unlock()

	return id, c.Start(id)
}

// knownBy returns the members of the cluster as the given node sees them through gossip.
func (c *Cluster) knownBy(id int) []httpapi.KnownMember {
	w := c.lock()
	defer c.unlock()

	view := w.View(id)
	known := make([]httpapi.KnownMember, len(view))
	for i := range view {
		known[i] = httpapi.KnownMember{Identity: c.slots[i].identity, Member: view[i]}
	}
	return known
}

// Nodes returns the number of nodes, running or not.
func (c *Cluster) Nodes() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.slots)
}

// Runs reports whether a node is running. A paused node counts as running.
func (c *Cluster) Runs(id int) bool {
	_, err := c.node(id)
	return err == nil
}

// Leader returns the number of the leader, or false if there is none. If two nodes both consider themselves the leader,
// it returns the one that was elected last.
func (c *Cluster) Leader() (int, bool) {
	w := c.lock()
	defer c.unlock()
	return leaderOf(w)
}

// leaderOf returns the running node that considers itself the leader. If there are several, the latest elected wins.
func leaderOf(w *quorum.World) (leader int, ok bool) {
	var last quorum.Epoch
	for id := range w.Nodes() {
		s := w.Status(id)
		isLatest := !ok || s.Epoch.Ballot > last.Ballot
		if w.Up(id) && s.Leads && isLatest {
			leader, ok = id, true
			last = s.Epoch
		}
	}
	return leader, ok
}

// WaitReady waits until there is a leader, and every running node knows it and has replicated its log. The default
// users exist from then on. A node that is restarting on its own counts as running.
func (c *Cluster) WaitReady(ctx context.Context) error {
	for {
		w := c.lock()
		ready, changed := c.ready(w), c.changedCh
		c.unlock()
		if ready {
			return nil
		}

		select {
		case <-changed:
		case <-time.After(gossipPollInterval): // changes in gossip are not signaled, so poll for them
		case <-c.stop:
			return core.ErrClosed
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// gossipPollInterval is how often WaitReady polls to see whether the nodes' gossip is up to date.
const gossipPollInterval = 100 * time.Millisecond

// ready reports whether the cluster has a working leader and every running node has caught up with it. The caller must
// hold the cluster's lock.
func (c *Cluster) ready(w *quorum.World) bool {
	leader, ok := leaderOf(w)
	if !ok || !c.slots[leader].node.server.groups.Running() {
		return false
	}

	leaderStatus := w.Status(leader)
	for id := range w.Nodes() {
		s := w.Status(id)
		switch {
		case c.slots[id].restarting:
			return false
		case !w.Up(id):
			continue
		case s.Committed != leaderStatus.Committed || s.Committed < 2:
			return false
		case !c.slots[id].node.Published(s.Committed) || !w.IsStable(id):
			return false
		}

		// The node's gossip must also be correct about every member.
		for _, m := range w.View(id) {
			up := w.Up(m.Node)
			wrongState := up && m.State != w.Status(m.Node).State
			if m.Alive != up || wrongState {
				return false
			}
		}
	}
	return true
}

// Done returns a channel that is closed when Close begins.
func (c *Cluster) Done() <-chan struct{} { return c.stop }

// Close stops all nodes and waits for their goroutines to exit. The cluster's data is lost.
func (c *Cluster) Close() error {
	c.closing.Do(func() {
		c.mu.Lock()
		c.closed = true
		c.mu.Unlock()
		close(c.stop)

		for id := range c.Nodes() {
			if n, err := c.node(id); err == nil {
				c.err = errors.Join(c.err, c.stopNode(id, n))
			}
		}
		c.running.Wait()
	})
	return c.err
}
