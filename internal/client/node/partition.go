package node

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/gossipdoc"
)

// A node that is partitioned from its cluster still answers heartbeats, reads and subscriptions, so its clients would
// wait for new events forever. Asking that node does not help: if it is a follower, it keeps naming its old leader. So
// we detect a partition from the member lists of the other nodes.

const (
	// partitionCheckInterval is how often a client checks whether its node has lost contact with the rest of the
	// cluster. This matters mostly for followers. An isolated leader steps down, and tells us so when we next poll it.
	partitionCheckInterval = 20 * time.Second
	// partitionConfirmation is how long a node must look partitioned before the client leaves it. Each follower looks
	// that way for a moment after an election, or when it has missed one round of gossip.
	partitionConfirmation = 5 * time.Second
)

// partitionDetector is a resolver that can tell from gossip whether a node is partitioned, such as *cluster.Gossip.
type partitionDetector interface {
	IsCutOff(ctx context.Context, addr string) bool
	Members(ctx context.Context) ([]cluster.Member, error)
}

// leaveIfPartitioned starts a search for another node if the connected one is cut off from its cluster. The caller must
// cancel ctx when the client stops using the connection.
func (d *Dialer) leaveIfPartitioned(ctx context.Context, c *Conn) {
	gossip, canDetect := d.members().(partitionDetector)
	if !canDetect || !gossip.IsCutOff(ctx, c.Addr()) {
		return
	}

	if pause.For(ctx, partitionConfirmation) != nil {
		return
	}
	isStillPartitioned := gossip.IsCutOff(ctx, c.Addr())
	if !isStillPartitioned || ctx.Err() != nil {
		return
	}

	d.Logger.LogAttrs(ctx, slog.LevelWarn, "the node has lost its cluster, so the client looks for another one",
		slog.String("addr", c.Addr()))
	d.reportFailure(c.Addr(), rankLast) // demote the node, or its own member list could make us pick it again
	c.postHint(hint{})
}

// leaveIfDeposed looks for another node if ours has lost both its leadership and its contact with the cluster.
// Otherwise our subscriptions would silently stop getting events. It checks the cluster's member list, so it works even
// if our user is not allowed to ask the node itself.
func (d *Dialer) leaveIfDeposed(ctx context.Context, c *Conn) {
	gossip, canDetect := d.members().(partitionDetector)
	if !canDetect {
		return
	}

	members, _ := gossip.Members(ctx) // on failure the list is empty, so we keep the current node
	// Stay if the list does not mention our node at all. The list may come from another cluster that has taken over one
	// of our configured addresses, and following its leader would make us append to the wrong database.
	isDeposed := slices.ContainsFunc(members, func(m cluster.Member) bool { return isNodeOf(c, m) && !isLiveLeader(m) })
	if isDeposed {
		d.leaveIfPartitioned(ctx, c)
	}
}

func isLiveLeader(m cluster.Member) bool { return m.Alive && gossipdoc.IsLeader(m.State) }

// isNodeOf reports whether c is a connection to the member m.
func isNodeOf(c *Conn, m cluster.Member) bool {
	return slices.Contains([]string{m.TCP, m.Secure, m.HTTP}, c.Addr())
}

// dropFormerLeader returns c, unless the cluster says that c's node is dead, or ctx is done. Then it closes c and
// returns nil. A dead node cannot answer, so we may have reached a server of another cluster that now has its address.
func (d *Dialer) dropFormerLeader(ctx context.Context, c *Conn) *Conn {
	resolver := d.members()
	gossip, canDetect := resolver.(partitionDetector)
	if c == nil || !canDetect {
		return c
	}

	limited, cancel := context.WithTimeout(ctx, d.GossipTimeout)
	defer cancel()
	members, _ := gossip.Members(limited) // on error the list is empty, so the node is presumed alive
	isDead := slices.ContainsFunc(members, func(m cluster.Member) bool { return !m.Alive && isNodeOf(c, m) })
	// Double-check by asking who leads. The list may come from an isolated node, which sees all others as dead.
	if isDead {
		leader, _ := resolver.Leader(ctx)
		isDead = leader != c.Addr()
	}

	if isDead || ctx.Err() != nil {
		c.Close()
		return nil
	}
	return c
}
