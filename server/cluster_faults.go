package server

import (
	"github.com/google/uuid"
)

// GossipRewriter changes the reply of a node to GET /gossip. It gets the JSON document and returns the one to send. It
// may return false information, and it may block. Goroutines of the nodes call it. It must not call the cluster.
type GossipRewriter func(node int, document []byte) []byte

// HintRewriter changes which node is named as the leader when a node refuses a request (NotHandled with NotLeader or
// IsReadOnly). It gets the node that refuses and the leader that this node knows, and returns the node to name. That
// may be any node, even one that is down or the node itself. For a negative number, the reply has no TCP address, like
// that of versions from 20.6 on whose leader has TCP switched off. Goroutines of the nodes call it. It must not call
// the cluster.
type HintRewriter func(node, leader int) (named int)

// Kill ends a node like the end of its process: its connections are closed, and data that it has not sent are lost. Its
// log stays for the next Start. A node that has ended by itself, and would start again, stays down too.
func (c *Cluster) Kill(id int) error {
	c.mu.Lock()
	if !c.exists(id) {
		c.mu.Unlock()
		return ErrNoNode
	}
	p := c.slots[id]
	n, again := p.node, p.restarting
	p.restarting = false
	c.mu.Unlock()
	switch {
	case n != nil:
		return c.stopNode(id, n)
	case again:
		return nil
	}
	return ErrNoNode
}

// Pause stops a node like SIGSTOP stops a process, until Resume. Its connections stay open, but it neither reads nor
// writes.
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

// Resume continues a paused node.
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

// Partition separates these nodes from all others until Heal. Clients still reach all nodes. A leader that has lost its
// majority goes on for some seconds.
func (c *Cluster) Partition(ids ...int) error {
	w := c.lock()
	defer c.unlock()
	for _, id := range ids {
		if !c.exists(id) {
			return ErrNoNode
		}
	}
	w.Cut(ids...)
	return nil
}

// Heal ends all partitions.
func (c *Cluster) Heal() {
	c.lock().Heal()
	c.unlock()
}

// Prefer sets the priority of a node, which is 0 at first. If several nodes could become the leader, the one with the
// highest priority does.
func (c *Cluster) Prefer(id, priority int) error {
	w := c.lock()
	defer c.unlock()
	if !c.exists(id) {
		return ErrNoNode
	}
	w.Prefer(id, priority)
	return nil
}

// RewriteGossip sets the function that changes the gossip of the nodes. With nil, gossip is sent as it is.
func (c *Cluster) RewriteGossip(f GossipRewriter) {
	c.mu.Lock()
	c.rewrite = f
	c.mu.Unlock()
}

// RewriteHints sets the function that changes which node is named as the leader. With nil, hints are sent as they are.
func (c *Cluster) RewriteHints(f HintRewriter) {
	c.mu.Lock()
	c.rewriteHint = f
	c.mu.Unlock()
}

// RolledBack is an event that a leader without a majority had reported as written or delivered, and that was lost when
// the cluster elected another leader.
type RolledBack struct {
	Stream string
	Number int64
	ID     uuid.UUID
}

// RolledBack returns all lost events. A test needs them to compare what clients were told with what is stored.
//
// In dialects from 20.10 on there are none. In older ones, a leader that steps down without a majority delivers its
// uncommitted events, and in 4.1 and 5.0 it also confirms them over TCP.
func (c *Cluster) RolledBack() []RolledBack {
	w := c.lock()
	defer c.unlock()
	var gone []RolledBack
	for _, r := range w.RolledBack() {
		gone = append(gone, RolledBack{r.Stream, r.Number, r.ID})
	}
	return gone
}
