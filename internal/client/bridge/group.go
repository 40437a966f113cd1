package bridge

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// errGroupOnAll imitates how a server rejects a persistent subscription to $all over the legacy TCP protocol.
var errGroupOnAll = rpc.NewStatus(rpc.InvalidArgument, "Persistent subscriptions to $all are only supported over gRPC through gRPC clients")

// isAll reports whether the stream name in a persistent subscription request means the whole log. Only this library's
// client may use "$all" in that way. A real server does not allow it over TCP, so neither do we for other clients.
func (b *Bridge) isAll(stream string) bool { return b.cfg.OwnClient && stream == "$all" }

func (r *request) changeGroup(ctx context.Context) error {
	var m pb.CreatePersistentSubscription // an update has the same fields
	if err := r.unmarshal(&m); err != nil {
		return err
	}
	if m.GetEventStreamId() == "$all" && !r.cfg.OwnClient {
		return r.answerChange(errGroupOnAll)
	}

	stream, settings := streamName(m.GetEventStreamId()), groupSettings(&m)
	source := &rpcpb.GroupChange_OnStream{
		Stream: stream,
		From:   &rpcpb.GroupChange_OnStream_Number{Number: uint64(m.GetStartFrom())},
	}
	if m.GetStartFrom() == -1 {
		source.From = &rpcpb.GroupChange_OnStream_End{}
	}
	change := &rpcpb.GroupChange{Options: &rpcpb.GroupChange_Options{
		OldStream: stream,
		Group:     m.GetSubscriptionGroupName(),
		Settings:  settings,
		Source:    &rpcpb.GroupChange_Options_Stream{Stream: source},
	}}
	if r.isAll(m.GetEventStreamId()) {
		all, err := r.startAndFilter(&m)
		if err != nil {
			return err
		}
		change.Options.OldStream = nil
		change.Options.Source = &rpcpb.GroupChange_Options_All{All: all}
	}

	if r.command == messages.CreatePersistentSubscription {
		return r.change(ctx, "Create", m.GetEventStreamId(), m.GetSubscriptionGroupName(), change)
	}

	// Reject a consumer strategy that is missing from the gRPC enum. An update sends only the enum value, not the name,
	// so the server would silently use a different strategy.
	if name := settings.GetStrategyName(); name != settings.GetStrategy().String() {
		text := tcpext.Unsupported.Text("an update with the strategy " + name + "; delete the group and create it again")
		return r.answerChange(rpc.NewStatus(rpc.InvalidArgument, text))
	}
	settings.StrategyName = ""
	return r.change(ctx, "Update", m.GetEventStreamId(), m.GetSubscriptionGroupName(), change)
}

// startAndFilter extracts the start position and filter of a persistent subscription to $all, in their gRPC form.
func (b *Bridge) startAndFilter(m proto.Message) (*rpcpb.GroupChange_OnAll, error) {
	from, filter, err := tcpext.StartAndFilter(m)
	if err != nil {
		return nil, err
	}

	all := &rpcpb.GroupChange_OnAll{Selection: &rpcpb.GroupChange_OnAll_NoFilter{}}
	if filter != nil {
		all.Selection = &rpcpb.GroupChange_OnAll_Filter{Filter: b.filterOf(filter, serverPage)}
	}
	switch from {
	case Position{}:
		all.From = &rpcpb.GroupChange_OnAll_Start{}
	case endOfAll:
		all.From = &rpcpb.GroupChange_OnAll_End{}
	default:
		all.From = &rpcpb.GroupChange_OnAll_Position{
			Position: &rpcpb.Position{Commit: uint64(from.Commit), Prepare: uint64(from.Prepare)},
		}
	}
	return all, nil
}

func groupSettings(m *pb.CreatePersistentSubscription) *rpcpb.GroupSettings {
	strategy := rpcpb.GroupSettings_DispatchToSingle
	if m.GetPreferRoundRobin() {
		strategy = rpcpb.GroupSettings_RoundRobin
	}
	name := cmp.Or(m.GetNamedConsumerStrategy(), strategy.String())
	return &rpcpb.GroupSettings{
		ResolveLinks:    m.GetResolveLinkTos(),
		OldNumber:       uint64(m.GetStartFrom()),
		Statistics:      m.GetRecordStatistics(),
		MaxRetries:      m.GetMaxRetryCount(),
		CheckpointMin:   m.GetCheckpointMinCount(),
		CheckpointMax:   m.GetCheckpointMaxCount(),
		MaxConsumers:    m.GetSubscriberMaxCount(),
		LiveBuffer:      m.GetLiveBufferSize(),
		ReadBatch:       m.GetReadBatchSize(),
		Buffer:          m.GetBufferSize(),
		Strategy:        rpcpb.GroupSettings_Strategy(rpcpb.GroupSettings_Strategy_value[name]),
		StrategyName:    name,
		Timeout:         &rpcpb.GroupSettings_TimeoutMs{TimeoutMs: m.GetMessageTimeoutMilliseconds()},
		CheckpointAfter: &rpcpb.GroupSettings_CheckpointAfterMs{CheckpointAfterMs: m.GetCheckpointAfterTime()},
	}
}

func (r *request) deleteGroup(ctx context.Context) error {
	var m pb.DeletePersistentSubscription
	if err := r.unmarshal(&m); err != nil {
		return err
	}
	if m.GetEventStreamId() == "$all" && !r.cfg.OwnClient {
		return r.answerChange(errGroupOnAll)
	}

	options := &rpcpb.GroupDelete_Options{
		Group:  m.GetSubscriptionGroupName(),
		Source: &rpcpb.GroupDelete_Options_Stream{Stream: streamName(m.GetEventStreamId())},
	}
	if r.isAll(m.GetEventStreamId()) {
		options.Source = &rpcpb.GroupDelete_Options_All{}
	}
	return r.change(ctx, "Delete", m.GetEventStreamId(), m.GetSubscriptionGroupName(), &rpcpb.GroupDelete{Options: options})
}

// change calls the gRPC method Create, Update or Delete for a persistent subscription, and tells the client the result.
func (r *request) change(ctx context.Context, method, stream, group string, m proto.Message) error {
	err := r.unary(ctx, r.sender, serviceGroups+method, m, &rpcpb.Empty{})
	if mayHideError(err, stream, group) {
		err = r.explainChange(ctx, stream, group, err)
	}
	return r.answerChange(err)
}

// answerChange tells the client the result of creating, updating or deleting a consumer group. It always uses the
// message type of "create", because all three replies are encoded alike.
func (r *request) answerChange(err error) error {
	result, reason := pb.CreatePersistentSubscriptionCompleted_Success, ""
	kind, status := kindOf(err)
	isAboutExistence := kind == failed && (status.Code == rpc.AlreadyExists || status.Code == rpc.NotFound)
	isBrokenOff := kind == undecided && !servertext.IsUnhandledException(status.Message)
	switch {
	case err == nil:
	case kind == denied:
		result, reason = pb.CreatePersistentSubscriptionCompleted_AccessDenied, status.Message
	case isAboutExistence: // for an update or a delete, the client decodes this same enum value as DoesNotExist
		result, reason = pb.CreatePersistentSubscriptionCompleted_AlreadyExists, status.Message
	case isBrokenOff || mayBeApplied(err):
		return r.unknownOutcome(status)
	// Report a rejection. Here "undecided" is one too: it is the exception that the server throws for invalid settings.
	case kind == failed || kind == undecided:
		result, reason = pb.CreatePersistentSubscriptionCompleted_Fail, cmp.Or(status.Trailer("reason"), status.Message)
	default:
		return err
	}
	return r.answer(r.command+1, &pb.CreatePersistentSubscriptionCompleted{Result: &result, Reason: &reason})
}

// getGroupInfo serves GetGroupInfo. It decodes the request as a delete request, because both have the same fields.
func (r *request) getGroupInfo(ctx context.Context) error {
	var m pb.DeletePersistentSubscription
	if err := r.unmarshal(&m); err != nil {
		return err
	}
	info, err := r.groupInfo(ctx, m.GetEventStreamId(), m.GetSubscriptionGroupName())
	kind, _ := kindOf(err)
	if err != nil && kind != denied {
		return err
	}
	r.reply(r.id, tcpext.GroupInfoReply(info, kind == denied))
	return nil
}

// groupInfo returns the settings and the statistics of a group, or nil if it does not exist.
func (r *request) groupInfo(ctx context.Context, stream, group string) (*rpcpb.GroupInfo, error) {
	name := &rpcpb.GroupName{Group: group, Source: &rpcpb.GroupName_Stream{Stream: streamName(stream)}}
	if r.isAll(stream) {
		name.Source = &rpcpb.GroupName_All{}
	}
	var reply rpcpb.GroupGetInfoReply
	err := r.unary(ctx, r.sender, serviceGroups+"GetInfo", &rpcpb.GroupGetInfo{Options: name}, &reply)
	_, s := kindOf(err)
	isMissing := s != nil && s.Trailer("exception") == exceptionNoGroup
	if isMissing || mayHideError(err, stream, group) {
		return nil, nil
	}
	return reply.GetInfo(), err
}
