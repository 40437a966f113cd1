package server

import (
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/base/gate"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/httpapi"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// clusterNode is a running node of a cluster. Each restart of the node creates a new clusterNode.
type clusterNode struct {
	*core.Member
	id      int
	cluster *Cluster
	server  *Server
	gate    *gate.Gate // blocks the node's I/O while it is paused
	role    atomic.Pointer[nodeRole]

	done      chan struct{} // closed once the cluster has stopped the node
	closeOnce sync.Once
}

// nodeRole is a snapshot of a node's state and of who it thinks the leader is. Requests read it without locking.
type nodeRole struct {
	state    quorum.State
	leaderID int            // the leader's node number, or negative if no leader is known
	leader   *pb.LeaderInfo // the leader's addresses; nil if no leader is known or this node is the leader
}

// leads reports whether the node is the leader.
func (r *nodeRole) leads() bool { return r.state == quorum.Master }

// updateRole copies the node's current role from the simulation. The caller must hold the cluster's lock.
func (n *clusterNode) updateRole() {
	status := n.cluster.world.Status(n.id)
	role := &nodeRole{state: status.State, leaderID: status.Leader}
	if status.Leader >= 0 && status.Leader != n.id {
		role.leader = leaderInfo(n.cluster.slots[status.Leader].identity)
	}
	n.role.Store(role)
}

// serves reports whether the node is the leader or knows which node is.
func (n *clusterNode) serves() bool {
	role := n.role.Load()
	return role.leads() || role.leader != nil
}

// leaderInfo returns a leader's addresses for a reply that redirects the client. It takes n by value because the result
// points into n. Otherwise, the result would change when the leader restarts and records its addresses again.
func leaderInfo(n httpapi.Identity) *pb.LeaderInfo {
	n = n.Advertised()
	info := &pb.LeaderInfo{
		ExternalTcpAddress: &n.TCP.IP,
		ExternalTcpPort:    new(int32(n.TCP.Port)),
		HttpAddress:        &n.HTTP.IP,
		HttpPort:           new(int32(n.HTTP.Port)),
	}
	if n.Secure.Port != 0 {
		info.ExternalSecureTcpAddress = &n.TCP.IP
		info.ExternalSecureTcpPort = new(int32(n.Secure.Port))
	}
	return info
}

// requireLeaderField maps each command that has a require_leader field to the protobuf number of that field.
var requireLeaderField = map[messages.Command]protowire.Number{
	messages.WriteEvents:                   4,
	messages.DeleteStream:                  3,
	messages.TransactionStart:              3,
	messages.TransactionWrite:              3,
	messages.TransactionCommit:             2,
	messages.ReadEvent:                     4,
	messages.ReadStreamEventsForward:       5,
	messages.ReadStreamEventsBackward:      5,
	messages.ReadAllEventsForward:          5,
	messages.ReadAllEventsBackward:         5,
	messages.FilteredReadAllEventsForward:  6,
	messages.FilteredReadAllEventsBackward: 6,
}

// isWrite reports whether a command writes to the log.
func isWrite(c messages.Command) bool {
	switch c {
	case messages.WriteEvents, messages.DeleteStream, messages.TransactionStart, messages.TransactionWrite, messages.TransactionCommit:
		return true
	}
	return false
}

// isLeaderOnly reports whether a command always needs the leader. These commands have no require_leader field.
func isLeaderOnly(c messages.Command) bool {
	switch c {
	case messages.CreatePersistentSubscription, messages.UpdatePersistentSubscription, messages.DeletePersistentSubscription,
		messages.ConnectToPersistentSubscription:
		return true
	}
	return false
}

// rejection checks whether the node can accept a TCP request in its current role. It returns nil if the node will serve
// or forward the request, and otherwise the NotHandled reply to send.
func (n *clusterNode) rejection(f *messages.Frame) *pb.NotHandled {
	role := n.role.Load()
	if role.leads() {
		if isLeaderOnly(f.Command) && !n.server.groups.Running() {
			return &pb.NotHandled{Reason: pb.NotHandled_NotReady.Enum()}
		}
		return nil
	}

	field := requireLeaderField[f.Command]
	requires := isLeaderOnly(f.Command) || (field != 0 && requiresLeader(f.Body, field))
	needsLeader := requires || isWrite(f.Command)

	switch {
	case field != 0 && !isWrite(f.Command) && n.cluster.cfg.Dialect.rules().ReadsAsLeader(role.state):
		return nil // in newer versions, an election's winner serves reads even before it takes over
	case role.leader == nil && needsLeader:
		return &pb.NotHandled{Reason: pb.NotHandled_NotReady.Enum()}
	case role.leader != nil && role.state == quorum.ReadOnlyReplica && isWrite(f.Command):
		return notHandled(pb.NotHandled_IsReadOnly, n.leaderHint(role))
	case requires:
		return notHandled(pb.NotHandled_NotLeader, n.leaderHint(role))
	}
	return nil
}

// leaderHint returns the leader's addresses for a reply that redirects the client.
func (n *clusterNode) leaderHint(role *nodeRole) *pb.LeaderInfo {
	target, ok := n.redirectTarget(role)
	if !ok {
		// RewriteHints lets a test ask for a redirect that has no TCP address. Send only the leader's HTTP address, as
		// real servers from 20.6 on do when the leader has TCP disabled.
		return &pb.LeaderInfo{HttpAddress: role.leader.HttpAddress, HttpPort: role.leader.HttpPort}
	}
	return leaderInfo(target)
}

// redirectTarget returns the node that clients should be redirected to, or false if there is no such node. This is the
// leader, unless a test has chosen another node with RewriteHints.
func (n *clusterNode) redirectTarget(role *nodeRole) (httpapi.Identity, bool) {
	c, target := n.cluster, role.leaderID
	c.mu.Lock()
	rewrite := c.rewriteHint
	c.mu.Unlock()

	if rewrite != nil {
		target = rewrite(n.id, role.leaderID)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.exists(target) {
		return httpapi.Identity{}, false
	}
	return c.slots[target].identity, true
}

func notHandled(reason pb.NotHandled_NotHandledReason, leader *pb.LeaderInfo) *pb.NotHandled {
	info, _ := messages.Of(0, leader).AppendTo(nil) // encoding into memory cannot fail
	return &pb.NotHandled{Reason: &reason, AdditionalInfo: info}
}

// requiresLeader reports whether an encoded request has its require_leader field set. It returns false for a malformed
// request, which is rejected later, when it is decoded.
func requiresLeader(b []byte, field protowire.Number) (requires bool) {
	f := wire.Fields{Rest: b}
	for f.Next() {
		if f.Is(field, wire.Varint) {
			requires = f.Number != 0
		}
	}
	return requires && f.Err == nil
}
