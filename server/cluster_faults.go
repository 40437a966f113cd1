package server

import (
	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/testhook"
)

// GossipRewriter changes a node's response to GET /gossip. It receives the JSON document and returns the one to send,
// and it may lie or block. It runs on the nodes' goroutines and must not call methods of the cluster.
type GossipRewriter func(node int, document []byte) []byte

// HintRewriter changes the leader that a node redirects to when it rejects a request (NotHandled with NotLeader or
// IsReadOnly). It receives the rejecting node and the leader known to that node, and returns the node to redirect to,
// which may be one that is down or the rejecting node itself. If it returns a negative number, the reply has no TCP
// address, as in 20.6 and later when the leader has TCP disabled. It runs on the nodes' goroutines and must not call
// methods of the cluster.
type HintRewriter func(node, leader int) (named int)

// Kill stops a node as if its process had been killed: its connections are closed and unsent data is lost. Its log is
// kept for [Cluster.Start]. A node that was about to restart on its own also stays down.
func (c *Cluster) Kill(id int) error {
	c.mu.Lock()
	if !c.exists(id) {
		c.mu.Unlock()
		return ErrNoNode
	}

	slot := c.slots[id]
	n, restarting := slot.node, slot.restarting
	slot.restarting = false
	c.mu.Unlock()

	switch {
	case n != nil:
		return c.stopNode(id, n)
	case restarting:
		return nil
	}
	return ErrNoNode
}

// Pause suspends a node until [Cluster.Resume], as SIGSTOP suspends a process. Its connections stay open, but it
// neither reads nor writes.
func (c *Cluster) Pause(id int) error {
	w := c.lock()
	defer c.unlock()

	if !c.isRunning(id) {
		return ErrNoNode
	}

	w.Pause(id)
	c.slots[id].node.gate.Close()
	return nil
}

// Resume resumes a paused node.
func (c *Cluster) Resume(id int) error {
	w := c.lock()
	defer c.unlock()

	if !c.isRunning(id) {
		return ErrNoNode
	}

	w.Resume(id)
	c.slots[id].node.gate.Open()
	return nil
}

// Partition isolates the given nodes from all others until [Cluster.Heal]. Clients can still reach every node. A leader
// that loses its majority remains the leader for a few seconds.
func (c *Cluster) Partition(ids ...int) error {
	w := c.lock()
	defer c.unlock()

	for _, id := range ids {
		if !c.exists(id) {
			return ErrNoNode
		}
	}

	w.Partition(ids...)
	return nil
}

func init() {
	testhook.KeepOldLeader = func(cluster any) {
		c := cluster.(*Cluster)
		c.lock().KeepOldLeader()
		c.unlock()
	}
}

// Heal removes all partitions.
func (c *Cluster) Heal() {
	c.lock().Heal()
	c.unlock()
}

// Prefer sets a node's priority, which is initially 0. Among the nodes that are eligible to become the leader, the one
// with the highest priority wins.
func (c *Cluster) Prefer(id, priority int) error {
	w := c.lock()
	defer c.unlock()

	if !c.exists(id) {
		return ErrNoNode
	}

	w.Prefer(id, priority)
	return nil
}

// RewriteGossip installs a function that changes the nodes' gossip. Pass nil to remove it.
func (c *Cluster) RewriteGossip(f GossipRewriter) {
	c.mu.Lock()
	c.rewriteGossip = f
	c.mu.Unlock()
}

// RewriteHints installs a function that changes the nodes' redirects to the leader. Pass nil to remove it.
func (c *Cluster) RewriteHints(f HintRewriter) {
	c.mu.Lock()
	c.rewriteHint = f
	c.mu.Unlock()
}

// RolledBack identifies an event that a leader without a majority acknowledged or delivered, and that was lost when the
// cluster elected a new leader.
type RolledBack struct {
	Stream string
	Number int64
	ID     uuid.UUID
}

// RolledBack returns all events that were lost in failovers, so that a test can reconcile what clients were told with
// what is stored.
//
// There are none in dialects 20.10 and later. In older dialects, a leader that steps down without a majority delivers
// its uncommitted events, and in 4.1 and 5.0 it also acknowledges them over TCP.
func (c *Cluster) RolledBack() []RolledBack {
	w := c.lock()
	defer c.unlock()

	var lost []RolledBack
	for _, r := range w.RolledBack() {
		lost = append(lost, RolledBack{r.Stream, r.Number, r.ID})
	}
	return lost
}
