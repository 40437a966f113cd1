package grpcapi

import (
	"cmp"
	"fmt"
	"math"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
	"github.com/goeventstore/eventstore/server/internal/store"
)

func (s *Server) groupMethods() []method {
	methods := []method{
		{name: "Create", serve: unary((*call).createGroup)},
		{name: "Update", serve: unary((*call).updateGroup)},
		{name: "Delete", serve: unary((*call).deleteGroup)},
		{name: "Read", serve: (*call).consumeGroup, bidirectional: true},
		{name: "GetInfo", serve: unary((*call).groupInfo)},
		{name: "ReplayParked", serve: unary((*call).replayParked)},
		{name: "List", serve: unary((*call).listGroups)},
		{name: "RestartSubsystem", serve: unary((*call).restartGroupService)},
	}

	for i := range methods {
		methods[i].service = "event_store.client.persistent_subscriptions.PersistentSubscriptions"
		methods[i].features = []string{"stream", "all"}
	}
	return methods
}

// groupName identifies a persistent subscription by its stream and group.
type groupName struct{ stream, group string }

// groupOptions is implemented by the requests that refer to a persistent subscription group.
type groupOptions interface {
	GetStream() *rpcpb.StreamName
	GetAll() *rpcpb.Empty
	GetGroup() string
}

// groupNameOf extracts the stream and group name from a request.
func groupNameOf(m groupOptions) (groupName, error) {
	switch {
	case m.GetAll() != nil:
		return groupName{access.AllStreams, m.GetGroup()}, nil
	case m.GetStream() == nil:
		return groupName{}, invalidRequest("The request names neither a stream nor $all.")
	}
	return groupName{dotnet.DecodeUTF8(string(m.GetStream().GetName())), m.GetGroup()}, nil
}

// status builds a gRPC error about this group. format must have two %s verbs: first the group, then the stream.
func (n groupName) status(code rpc.Code, kind, format string) *rpc.Status {
	s := rpc.NewStatus(code, fmt.Sprintf(format, n.group, n.stream), exception, kind, "stream-name", n.stream)
	if n.group != "" {
		s.Trailers = append(s.Trailers, "group-name", n.group)
	}
	return s
}

// failure converts a result of the group service to a gRPC status. It returns nil on success.
func (n groupName) failure(result groupservice.Result, reason string) error {
	switch result {
	case groupservice.Success:
		return nil
	case groupservice.AccessDenied:
		return errDenied
	case groupservice.AlreadyExists:
		return n.status(rpc.AlreadyExists, "persistent-subscription-exists", "Subscription group %s on stream %s exists.")
	case groupservice.DoesNotExist:
		return n.status(rpc.NotFound, "persistent-subscription-does-not-exist", "Subscription group %s on stream %s does not exist.")
	default:
		s := n.status(rpc.Internal, "persistent-subscription-failed", "Subscription group %s on stream %s failed: ")
		s.Message += "'" + reason + "'"
		s.Trailers = append(s.Trailers, "reason", reason)
		return s
	}
}

// mayManageGroups checks that the user may change persistent subscriptions, and that this node is running them.
func (c *call) mayManageGroups() error {
	if !c.Groups.MayManage(c.user) {
		return errDenied
	}
	return c.runsGroups()
}

// runsGroups checks that this node is the leader and has finished loading the persistent subscriptions.
func (c *call) runsGroups() error {
	if err := c.leaderOnly(); err != nil {
		return err
	}
	if !c.Groups.Running() {
		return errNotReady
	}
	return nil
}

// changeGroup starts an asynchronous change to a group, such as its creation, and waits for the result.
func (c *call) changeGroup(n groupName, change func(groupservice.Done)) (*rpcpb.Empty, error) {
	finished := make(chan error, 1) // buffered, so that the callback never blocks the node's writer
	change(func(result groupservice.Result, reason string) { finished <- n.failure(result, reason) })

	select {
	case err := <-finished:
		return &rpcpb.Empty{}, err
	case <-c.Node.RepliesStopped():
		return nil, errShuttingDown
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	}
}

func (c *call) createGroup(m *rpcpb.GroupChange) (*rpcpb.Empty, error) {
	if err := c.mayManageGroups(); err != nil {
		return nil, err
	}

	s, err := groupSettingsOf(m.GetOptions())
	if err != nil {
		return nil, err
	}
	s.Strategy = cmp.Or(m.GetOptions().GetSettings().GetStrategyName(), s.Strategy)

	if filter := m.GetOptions().GetAll().GetFilter(); filter != nil {
		if s.Log.Filter, err = filterOf(filter); err != nil { // a real server ignores the filter's window, so we do too
			return nil, err
		}
		if _, err := groupservice.CompileFilter(s.Log.Filter); err != nil {
			return nil, invalidRequest("The group was not created: %v.", err)
		}
	}

	return c.changeGroup(groupName{s.Stream, s.Group}, func(done groupservice.Done) { c.Groups.Create(c.user, s, done) })
}

func (c *call) updateGroup(m *rpcpb.GroupChange) (*rpcpb.Empty, error) {
	if err := c.mayManageGroups(); err != nil {
		return nil, err
	}
	s, err := groupSettingsOf(m.GetOptions())
	if err != nil {
		return nil, err
	}
	return c.changeGroup(groupName{s.Stream, s.Group}, func(done groupservice.Done) { c.Groups.Update(c.user, s, done) })
}

func (c *call) deleteGroup(m *rpcpb.GroupDelete) (*rpcpb.Empty, error) {
	n, err := groupNameOf(m.GetOptions())
	if err = cmp.Or(c.mayManageGroups(), err); err != nil {
		return nil, err
	}

	return c.changeGroup(n, func(done groupservice.Done) {
		if n.stream == access.AllStreams {
			c.Groups.DeleteOnLog(c.user, n.group, done)
		} else {
			c.Groups.Delete(c.user, n.stream, n.group, done)
		}
	})
}

func (c *call) replayParked(m *rpcpb.GroupReplay) (*rpcpb.Empty, error) {
	o := m.GetOptions()
	n, err := groupNameOf(o)
	stopAt := o.GetStopAt()
	switch err = cmp.Or(c.mayManageGroups(), err); {
	case err != nil:
		return nil, err
	case o.GetLimit() == nil:
		return nil, invalidRequest("The request has neither stop_at nor no_limit.")
	case stopAt < 0:
		return nil, n.failure(groupservice.Failed, "Cannot stop replaying parked message at a negative version.")
	case o.GetNoLimit() != nil:
		stopAt = -1
	}

	result, reason := c.Groups.Replay(c.user, n.stream, n.group, stopAt)
	return &rpcpb.Empty{}, n.failure(result, reason)
}

func (c *call) restartGroupService(*rpcpb.Empty) (*rpcpb.Empty, error) {
	if !c.user.IsOperator() {
		return nil, errDenied
	}
	return &rpcpb.Empty{}, c.Groups.Restart()
}

var errNoGroupStart = rpc.NewStatus(rpc.InvalidArgument, "The request has no start position for the group.")

// groupSettingsOf converts the options of a Create or Update request to group settings. It leaves out the options that
// only Create supports.
func groupSettingsOf(o *rpcpb.GroupChange_Options) (*groups.Settings, error) {
	m := o.GetSettings()
	if m == nil {
		return nil, invalidRequest("The request has no settings.")
	}

	s := &groups.Settings{
		GRPC:            true,
		Group:           o.GetGroup(),
		ResolveLinks:    m.GetResolveLinks(),
		Statistics:      m.GetStatistics(),
		MessageTimeout:  cmp.Or(m.GetTimeoutMs(), ticksToMilliseconds(m.GetTimeoutTicks())),
		MaxRetries:      m.GetMaxRetries(),
		LiveBuffer:      m.GetLiveBuffer(),
		Buffer:          m.GetBuffer(),
		ReadBatch:       m.GetReadBatch(),
		CheckpointAfter: cmp.Or(m.GetCheckpointAfterMs(), ticksToMilliseconds(m.GetCheckpointAfterTicks())),
		CheckpointMin:   m.GetCheckpointMin(),
		CheckpointMax:   m.GetCheckpointMax(),
		MaxConsumers:    m.GetMaxConsumers(),
		Strategy:        m.GetStrategy().String(),
	}

	if all := o.GetAll(); all != nil {
		if all.GetFrom() == nil {
			return nil, errNoGroupStart
		}
		start := store.Position{Commit: int64(all.GetPosition().GetCommit()), Prepare: int64(all.GetPosition().GetPrepare())}
		s.Stream = access.AllStreams
		s.Log = &groups.LogSettings{Start: start}
		if all.GetEnd() != nil || start == groups.NoPosition {
			s.Log = &groups.LogSettings{FromEnd: true}
		}
		return s, nil
	}

	name, from := o.GetOldStream(), m.GetOldNumber()
	if on := o.GetStream(); on != nil {
		if on.GetFrom() == nil {
			return nil, errNoGroupStart
		}
		name = on.GetStream()
		from = on.GetNumber()
		if on.GetEnd() != nil {
			from = math.MaxUint64
		}
	}

	s.Stream = dotnet.DecodeUTF8(string(name.GetName()))
	s.StartFrom = int64(from)
	switch {
	case s.StartFrom < -1: // a real server rejects this start with a generic error, before checking other settings
		return nil, invalidRequest("Exception was thrown by handler.")
	case s.Stream == access.AllStreams:
		return nil, invalidRequest("$all is not a stream. Use the client's method for groups on $all.")
	}
	return s, nil
}

// ticksToMilliseconds converts .NET ticks (units of 100 ns) to milliseconds, clamped to the range of an int32.
func ticksToMilliseconds(ticks int64) int32 {
	return int32(min(max(ticks/10_000, math.MinInt32), math.MaxInt32))
}
