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

// clusterNode is a node of a cluster, from one start to the next.
type clusterNode struct {
	*core.Member
	id      int
	cluster *Cluster
	server  *Server
	gate    *gate.Gate
	role    atomic.Pointer[nodeRole]

	done      chan struct{}
	closeOnce sync.Once
}

// nodeRole is the role of a node and the leader that it knows.
type nodeRole struct {
	state  quorum.State
	whom   int            // the leader that it knows, negative for none
	leader *pb.LeaderInfo // the addresses of the leader; nil if there is none, or if this node leads
}

// leads reports whether the node is the leader.
func (s *nodeRole) leads() bool { return s.state == quorum.Master }

// updateRole reads the role from the simulation. The caller has the cluster's lock.
func (n *clusterNode) updateRole() {
	status := n.cluster.world.Status(n.id)
	s := &nodeRole{state: status.State, whom: status.Leader}
	if status.Leader >= 0 && status.Leader != n.id {
		s.leader = leaderInfo(n.cluster.slots[status.Leader].identity)
	}
	n.role.Store(s)
}

// serves reports whether the node is the leader or knows it.
func (n *clusterNode) serves() bool {
	s := n.role.Load()
	return s.leads() || s.leader != nil
}

// leaderInfo returns the addresses of a leader for NotHandled. It refers to a copy, because the node may get a new
// identity.
func leaderInfo(n httpapi.Identity) *pb.LeaderInfo {
	n = n.Advertised()
	port := func(p int) *int32 {
		narrow := int32(p)
		return &narrow
	}
	info := &pb.LeaderInfo{
		ExternalTcpAddress: &n.TCP.IP, ExternalTcpPort: port(n.TCP.Port),
		HttpAddress: &n.HTTP.IP, HttpPort: port(n.HTTP.Port),
	}
	if n.Secure.Port != 0 {
		info.ExternalSecureTcpAddress, info.ExternalSecureTcpPort = &n.TCP.IP, port(n.Secure.Port)
	}
	return info
}

// requireLeaderField has the number of the field require_leader for the commands with it.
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

// isLeaderOnly reports whether only the leader serves a command, although it has no field require_leader.
func isLeaderOnly(c messages.Command) bool {
	switch c {
	case messages.CreatePersistentSubscription, messages.UpdatePersistentSubscription, messages.DeletePersistentSubscription,
		messages.ConnectToPersistentSubscription:
		return true
	}
	return false
}

// refusal returns the reply to a request that this node does not serve, and nil if it serves or forwards it.
func (n *clusterNode) refusal(f *messages.Frame) *pb.NotHandled {
	s := n.role.Load()
	if s.leads() {
		if isLeaderOnly(f.Command) && !n.server.groups.Running() {
			return &pb.NotHandled{Reason: pb.NotHandled_NotReady.Enum()}
		}
		return nil
	}
	field := requireLeaderField[f.Command]
	requires := isLeaderOnly(f.Command) || (field != 0 && requiresLeader(f.Body, field))
	switch {
	case field != 0 && !isWrite(f.Command) && n.cluster.cfg.Dialect.rules().ReadsAsLeader(s.state):
	case s.leader == nil && (requires || isWrite(f.Command)):
		return &pb.NotHandled{Reason: pb.NotHandled_NotReady.Enum()}
	case s.leader != nil && s.state == quorum.ReadOnlyReplica && isWrite(f.Command):
		return notHandled(pb.NotHandled_IsReadOnly, n.hint(s))
	case requires:
		return notHandled(pb.NotHandled_NotLeader, n.hint(s))
	}
	return nil
}

// hint returns the leader to name in a refusal. If RewriteHints names none, only its HTTP address is sent, like from
// versions from 20.6 on whose leader has TCP switched off.
func (n *clusterNode) hint(s *nodeRole) *pb.LeaderInfo {
	named, ok := n.namedLeader(s)
	if !ok {
		return &pb.LeaderInfo{HttpAddress: s.leader.HttpAddress, HttpPort: s.leader.HttpPort}
	}
	return leaderInfo(named)
}

// namedLeader returns the leader of a role, or the node that RewriteHints names in its place. It returns false if that
// is none.
func (n *clusterNode) namedLeader(s *nodeRole) (httpapi.Identity, bool) {
	c, named := n.cluster, s.whom
	c.mu.Lock()
	rewrite := c.rewriteHint
	c.mu.Unlock()
	if rewrite != nil {
		named = rewrite(n.id, s.whom)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.exists(named) {
		return httpapi.Identity{}, false
	}
	return c.slots[named].identity, true
}

func notHandled(reason pb.NotHandled_NotHandledReason, leader *pb.LeaderInfo) *pb.NotHandled {
	info, _ := messages.Of(0, leader).AppendTo(nil) // encoding into memory does not fail
	return &pb.NotHandled{Reason: &reason, AdditionalInfo: info}
}

// requiresLeader reports whether the field require_leader is set. An invalid request has other errors, which are
// reported later.
func requiresLeader(b []byte, field protowire.Number) (requires bool) {
	f := wire.Fields{Rest: b}
	for f.Next() {
		if f.Is(field, wire.Varint) {
			requires = f.Number != 0
		}
	}
	return requires && f.Err == nil
}
