package grpcapi

import (
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

func (s *Server) nodeMethods() []method {
	return slices.Concat(s.userMethods(), s.operationMethods(), s.projectionMethods(), []method{
		{service: "event_store.client.gossip.Gossip", name: "Read", serve: unary((*call).gossip)},
		{service: "event_store.client.monitoring.Monitoring", name: "Stats", serve: (*call).nodeStats},
		{service: "event_store.client.server_features.ServerFeatures", name: "GetSupportedMethods", serve: unary((*call).supportedMethods)},
	})
}

func (c *call) supportedMethods(*rpcpb.Empty) (*rpcpb.Features, error) {
	reply := &rpcpb.Features{Version: "23.10.6"}
	if c.kurrent() {
		reply.Version = c.Node.Dialect.Version()
	}

	for i := range c.methods {
		if m := &c.methods[i]; !m.unsupported {
			reply.Methods = append(reply.Methods, &rpcpb.Features_Method{
				Name: strings.ToLower(m.name), Service: strings.ToLower(m.service), Features: m.features,
			})
		}
	}
	return reply, nil
}

func (c *call) gossip(*rpcpb.Empty) (*rpcpb.Gossip, error) {
	names := core.Rules{LeaderNames: true} // gRPC says Leader and Follower in every dialect
	reply := new(rpcpb.Gossip)
	for _, m := range c.Host.Members() {
		reply.Members = append(reply.Members, &rpcpb.Gossip_Member{
			Instance: rpc.NewUUID(m.Instance), Time: ticksSince1970(m.Time), Alive: m.Alive,
			State: rpcpb.Gossip_State(rpcpb.Gossip_State_value[names.StateName(m.State)]),
			Http:  &rpcpb.Gossip_Address{Host: m.Host, Port: uint32(m.Port)},
		})
	}
	return reply, nil
}

// ticksSince1970 converts t to .NET ticks (units of 100 ns) since the Unix epoch.
func ticksSince1970(t time.Time) int64 { return t.Unix()*1e7 + int64(t.Nanosecond()/100) }

// The interval at which a client asks for statistics is clamped to this range, in milliseconds.
const minStatsPeriod, maxStatsPeriod = 100, 24 * 3600 * 1000

// nodeStats sends the node's statistics at the requested interval until the call ends.
func (c *call) nodeStats() error {
	var request rpcpb.NodeStatsRequest
	if err := c.receiveOne(&request); err != nil {
		return err
	}

	period := time.Duration(min(max(request.GetPeriodMs(), minStatsPeriod), maxStatsPeriod)) * time.Millisecond
	due := make(chan struct{}, 1) // buffered, so that the timer never blocks
	timer := time.AfterFunc(period, func() { wake.Up(due) })
	defer timer.Stop()

	for {
		if err := c.queue(&rpcpb.NodeStats{Values: c.Host.Statistics()}); err != nil {
			return err
		}
		if err := c.wait(due); err != nil {
			return err
		}
		timer.Reset(period)
	}
}

// onlyFor wraps a handler in a permission check. If right returns false for the user, the call is denied before its
// request is read.
func onlyFor(right func(*access.User) bool, serve func(*call) error) func(*call) error {
	return func(c *call) error {
		if !right(c.user) {
			return errDenied
		}
		return serve(c)
	}
}

// anyLogin is a permission check that admits every authenticated user.
func anyLogin(u *access.User) bool { return u != nil }
