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
// wait for new events forever. Asking a follower about the leader does not reveal the partition, because a real
// follower keeps naming its old leader. So we detect a partition from the gossip of the other nodes.

const (
	// partitionCheckInterval is how often a client asks gossip whether its node is partitioned from the cluster. It
	// applies to clients that do not prefer the leader, or whose leader checks give no result.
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

// leaveIfPartitioned tells the supervisor to look for another node if the node of c is partitioned from its cluster.
// ctx must be done once the client has left c.
func (d *Dialer) leaveIfPartitioned(ctx context.Context, c *Conn) {
	gossip, canDetect := d.members.(partitionDetector)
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
	d.reportFailure(c.Addr(), rankLast) // the partitioned node's own gossip may still recommend it
	c.postHint(hint{})
}

// leaveIfDeposed makes the client leave a former leader that is cut off from its cluster. Subscriptions on such a node
// get neither events nor an error. Normally we ask the node whether it leads, but the client's credentials may not
// permit that. leaveIfDeposed covers that case by fetching the cluster's member list through gossip.
//
// We leave only if the member list has our node, but not as the leader. A list without our node may come from another
// cluster that has taken over a seed's address. Following it would make us append to the wrong database.
func (d *Dialer) leaveIfDeposed(ctx context.Context, c *Conn) {
	gossip, canDetect := d.members.(partitionDetector)
	if !canDetect {
		return
	}

	members, _ := gossip.Members(ctx) // if gossip fails, the list is empty and the client stays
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

// dropFormerLeader checks a connection that was made by following a redirect. If gossip says that the member at that
// address is dead, it closes c and returns nil. A partitioned follower keeps redirecting to its old leader long after
// that leader has gone, and the address may belong to another cluster's leader by now. c may be nil.
func (d *Dialer) dropFormerLeader(ctx context.Context, c *Conn) *Conn {
	gossip, canDetect := d.members.(partitionDetector)
	if c == nil || !canDetect {
		return c
	}

	limited, cancel := context.WithTimeout(ctx, d.GossipTimeout)
	defer cancel()
	members, _ := gossip.Members(limited) // if gossip fails, trust the redirect: it is our only way to the leader
	isDead := slices.ContainsFunc(members, func(m cluster.Member) bool { return !m.Alive && isNodeOf(c, m) })
	if isDead { // double-check, because a partitioned follower reports all other members as dead
		leader, _ := d.members.Leader(ctx)
		isDead = leader != c.Addr()
	}

	if isDead || ctx.Err() != nil {
		c.Close()
		return nil
	}
	return c
}
