package grpcapi

import (
	"cmp"
	"math"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
)

// maySeeGroups checks that the user may view the statistics of persistent subscriptions, and that this node has them.
func (c *call) maySeeGroups() error {
	switch {
	case c.user == nil:
		return errDenied
	case c.runsGroups() != nil:
		return errNotReady // a real follower does not redirect to the leader here, so neither do we
	}
	return nil
}

func (c *call) groupInfo(m *rpcpb.GroupGetInfo) (*rpcpb.GroupGetInfoReply, error) {
	n, err := groupNameOf(m.GetOptions())
	if err = cmp.Or(c.maySeeGroups(), err); err != nil {
		return nil, err
	}

	stats, ok := c.Groups.Stats(n.stream, n.group)
	if !ok {
		return nil, n.failure(groupservice.DoesNotExist, "")
	}
	return &rpcpb.GroupGetInfoReply{Info: c.describeGroup(&stats)}, nil
}

func (c *call) listGroups(m *rpcpb.GroupList) (*rpcpb.GroupListReply, error) {
	var n groupName
	var err error
	every := m.GetOptions().GetEvery() != nil
	if !every {
		n, err = groupNameOf(m.GetOptions().GetOf())
	}
	if err = cmp.Or(c.maySeeGroups(), err); err != nil {
		return nil, err
	}

	all := c.Groups.AllStats(n.stream)
	if !every && (len(all) == 0 || n.stream == "") {
		return nil, n.failure(groupservice.DoesNotExist, "")
	}

	reply := new(rpcpb.GroupListReply)
	for i := range all {
		reply.Groups = append(reply.Groups, c.describeGroup(&all[i]))
	}
	return reply, nil
}

// describeGroup converts a group's settings and statistics to their gRPC form.
func (c *call) describeGroup(g *groups.Stats) *rpcpb.GroupInfo {
	s := &g.Settings
	info := &rpcpb.GroupInfo{
		Stream: s.Stream, Group: s.Group, ResolveLinks: s.ResolveLinks, StartFrom: s.StartText(), TimeoutMs: s.MessageTimeout,
		Statistics: s.Statistics, MaxRetries: s.MaxRetries, LiveBuffer: s.LiveBuffer, Buffer: s.Buffer, ReadBatch: s.ReadBatch,
		CheckpointAfterMs: cmp.Or(s.CheckpointAfter, math.MaxInt32), CheckpointMin: s.CheckpointMin, CheckpointMax: s.CheckpointMax,
		Strategy: s.Strategy, MaxConsumers: s.MaxConsumers,

		Status: g.Status, PerSecond: int32(g.PerSecond), Total: g.Total, SinceLast: g.SinceLast,
		Checkpoint: g.CheckpointText, LastKnown: g.LastKnownText,
		Buffered: int32(g.Buffered), BufferedLive: int64(g.LiveBuffered), Retrying: int32(g.Retrying),
		InFlight: int32(g.SlotsInUse()), Outstanding: int32(g.InFlight), Parked: c.Groups.ParkedCount(s.Stream, s.Group),
	}

	for i := range g.Consumers {
		stats := &g.Consumers[i]
		consumer := &rpcpb.GroupInfo_Consumer{
			From: stats.From, User: cmp.Or(stats.User, "anonymous"), Name: cmp.Or(stats.Name, "<unknown>"),
			PerSecond: int32(stats.PerSecond), Total: stats.Total, SinceLast: stats.SinceLast, Free: int32(stats.Free), InFlight: int32(stats.InFlight),
		}
		for _, m := range stats.Measured {
			consumer.Measured = append(consumer.Measured, &rpcpb.GroupInfo_Measurement{Key: m.Key, Value: int64(m.Value)})
		}
		info.Consumers = append(info.Consumers, consumer)
	}
	return info
}
