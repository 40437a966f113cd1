package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// electPollInterval is how often Elect checks whether the node has become the leader.
const electPollInterval = 10 * time.Millisecond

// Elect makes a node the leader, like raising its priority and asking the leader to resign on a real cluster. The old
// leader rejects new writes, completes those in progress and becomes a follower. No acknowledged write is lost in any
// dialect, and the priorities do not change.
//
// Elect returns once the node is the leader and all running nodes that can reach it know so, which usually takes less
// than half a second. If the node is already the leader, it returns immediately. It fails if the node is down
// ([ErrNoNode]), is paused, is a clone or a read-only replica, or cannot reach a majority. If ctx is done first, any
// node may become the leader. Concurrent calls run one at a time.
func (c *Cluster) Elect(ctx context.Context, id int) error {
	if err := c.elect(ctx, id); err != nil {
		return fmt.Errorf("elect node %d: %w", id, err)
	}
	return nil
}

func (c *Cluster) elect(ctx context.Context, id int) error {
	select {
	case c.electing <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() {
		c.lock().EndPromotion()
		c.unlock()
		<-c.electing
	}()

	ticker := time.NewTicker(electPollInterval)
	defer ticker.Stop()
	for first := true; ctx.Err() == nil; first = false {
		if done, err := c.promote(id, first); done || err != nil {
			return err
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// promote tries to make a node the leader, without waiting. An election takes time, so call it repeatedly until it
// returns done. Pass first as true on the first call only.
func (c *Cluster) promote(id int, first bool) (done bool, err error) {
	w := c.lock()
	defer c.unlock()

	if err := c.checkElectable(w, id); err != nil || c.slots[id].restarting {
		return false, err
	}

	serves := c.slots[id].node.server.groups.Running()
	if first && serves && w.Leads(id) {
		return true, nil
	}
	return w.Promote(id) && serves, nil
}

// checkElectable returns nil if the node can become the leader, and otherwise an error that explains why it cannot.
// Nodes that are restarting automatically count as running.
func (c *Cluster) checkElectable(w *quorum.World, id int) error {
	switch {
	case c.closed:
		return core.ErrClosed
	case !c.exists(id):
		return fmt.Errorf("%w: the cluster has nodes 0 to %d", ErrNoNode, len(c.slots)-1)
	case !w.Up(id) && !c.slots[id].restarting:
		return fmt.Errorf("%w: it is down; start it first", ErrNoNode)
	case !w.Votes(id):
		return errors.New("it is a clone or a read-only replica, which cannot be the leader; choose another node")
	case w.Paused(id):
		return errors.New("it is paused; resume it first")
	}

	voters, reached := 0, 0
	for other, slot := range c.slots {
		if w.Votes(other) {
			voters++
			reachable := w.CanReach(id, other) || (slot.restarting && w.Connected(id, other))
			if reachable {
				reached++
			}
		}
	}

	if 2*reached <= voters {
		return fmt.Errorf("it reaches %d of %d voting nodes, which is not a majority; start or resume nodes, or heal the partition", reached, voters)
	}
	return nil
}
