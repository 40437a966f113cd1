package bridge

import (
	"context"
	"net"
	"strconv"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
)

// checkLeader serves tcpext.CheckLeader. Gossip needs no password, so it replaces the read, but only while it says that
// the node leads, and only after a read has agreed. See docs/maintainers/grpc.md, "The leader check".
func (r *request) checkLeader(ctx context.Context) error {
	leadsByGossip := r.leadsByGossip(ctx)
	if leadsByGossip && r.trustsGossip.Load() {
		return r.sendEvent(ctx, EventReply{Result: messages.ReadEventNoStream})
	}
	e, err := r.findEvent(ctx)
	isReadAnswered := err == nil // also if access is denied, because such a user has nothing but gossip
	r.trustsGossip.Store(leadsByGossip && isReadAnswered)
	if err != nil {
		return err
	}
	return r.sendEvent(ctx, e)
}

// leadsByGossip asks the node's gossip whether the node leads. It saves that call if the last probe has not found so,
// for example because the node refuses gossip, or is listed under another address.
func (b *Bridge) leadsByGossip(ctx context.Context) bool {
	if !b.health.isListedAsLeader.Load() {
		return false
	}
	var gossip rpcpb.Gossip
	err := b.unary(ctx, sender{isProbe: true}, rpc.MethodGossip, &rpcpb.Empty{}, &gossip)
	return err == nil && isLeaderIn(&gossip, b.cfg.Addr)
}

// isLeaderIn reports whether exactly one member has the address, and that one leads.
func isLeaderIn(gossip *rpcpb.Gossip, addr string) bool {
	var states []rpcpb.Gossip_State
	for _, m := range gossip.GetMembers() {
		if addressOf(m) == addr {
			states = append(states, m.GetState())
		}
	}
	return len(states) == 1 && states[0] == rpcpb.Gossip_Leader
}

func addressOf(m *rpcpb.Gossip_Member) string {
	return net.JoinHostPort(m.GetHttp().GetHost(), strconv.Itoa(int(m.GetHttp().GetPort())))
}
