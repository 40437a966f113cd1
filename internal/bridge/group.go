package bridge

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/pause"
	"github.com/goeventstore/eventstore/internal/rpc"
	"github.com/goeventstore/eventstore/internal/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// changeGroup creates or updates a group.
func (r *request) changeGroup(ctx context.Context) error {
	var m pb.CreatePersistentSubscription // an update has the same fields
	if err := r.unmarshal(&m); err != nil {
		return err
	}
	stream, settings := streamName(m.GetEventStreamId()), groupSettings(&m)
	source := &rpcpb.GroupChange_OnStream{Stream: stream, From: &rpcpb.GroupChange_OnStream_Number{Number: uint64(m.GetStartFrom())}}
	if m.GetStartFrom() == -1 {
		source.From = &rpcpb.GroupChange_OnStream_End{}
	}
	change := &rpcpb.GroupChange{Options: &rpcpb.GroupChange_Options{
		OldStream: stream, Group: m.GetSubscriptionGroupName(), Settings: settings, Source: &rpcpb.GroupChange_Options_Stream{Stream: source},
	}}
	if r.isAll(m.GetEventStreamId()) {
		all, err := r.startAndFilter(&m)
		if err != nil {
			return err
		}
		change.Options.OldStream, change.Options.Source = nil, &rpcpb.GroupChange_Options_All{All: all}
	}
	if r.command == messages.CreatePersistentSubscription {
		return r.answerChange(r.unary(ctx, r.sender, serviceGroups+"Create", change, &rpcpb.Empty{}))
	}
	if name := settings.GetStrategyName(); name != settings.GetStrategy().String() { // the node would set another one
		return r.answerChange(rpc.NewStatus(rpc.InvalidArgument, Unsupported+"an update with the strategy "+name+"; delete the group and create it again"))
	}
	settings.StrategyName = ""
	return r.answerChange(r.unary(ctx, r.sender, serviceGroups+"Update", change, &rpcpb.Empty{}))
}

func groupSettings(m *pb.CreatePersistentSubscription) *rpcpb.GroupSettings {
	strategy := rpcpb.GroupSettings_DispatchToSingle
	if m.GetPreferRoundRobin() {
		strategy = rpcpb.GroupSettings_RoundRobin
	}
	name := cmp.Or(m.GetNamedConsumerStrategy(), strategy.String())
	return &rpcpb.GroupSettings{
		ResolveLinks: m.GetResolveLinkTos(), OldNumber: uint64(m.GetStartFrom()), Statistics: m.GetRecordStatistics(),
		MaxRetries: m.GetMaxRetryCount(), CheckpointMin: m.GetCheckpointMinCount(), CheckpointMax: m.GetCheckpointMaxCount(),
		MaxConsumers: m.GetSubscriberMaxCount(), LiveBuffer: m.GetLiveBufferSize(), ReadBatch: m.GetReadBatchSize(), Buffer: m.GetBufferSize(),
		Strategy: rpcpb.GroupSettings_Strategy(rpcpb.GroupSettings_Strategy_value[name]), StrategyName: name,
		Timeout:         &rpcpb.GroupSettings_TimeoutMs{TimeoutMs: m.GetMessageTimeoutMilliseconds()},
		CheckpointAfter: &rpcpb.GroupSettings_CheckpointAfterMs{CheckpointAfterMs: m.GetCheckpointAfterTime()},
	}
}

func (r *request) deleteGroup(ctx context.Context) error {
	var m pb.DeletePersistentSubscription
	if err := r.unmarshal(&m); err != nil {
		return err
	}
	options := &rpcpb.GroupDelete_Options{
		Group: m.GetSubscriptionGroupName(), Source: &rpcpb.GroupDelete_Options_Stream{Stream: streamName(m.GetEventStreamId())},
	}
	if r.isAll(m.GetEventStreamId()) {
		options.Source = &rpcpb.GroupDelete_Options_All{}
	}
	return r.answerChange(r.unary(ctx, r.sender, serviceGroups+"Delete", &rpcpb.GroupDelete{Options: options}, &rpcpb.Empty{}))
}

// answerChange sends the result of creating, updating or deleting a group. The three replies have the same fields and
// numbers. The result 1 says that the group exists, or that it does not.
func (r *request) answerChange(err error) error {
	result, reason := pb.CreatePersistentSubscriptionCompleted_Success, ""
	switch kind, status := kindOf(err); {
	case err == nil:
	case kind == denied:
		result, reason = pb.CreatePersistentSubscriptionCompleted_AccessDenied, status.Message
	case kind == failed && (status.Code == rpc.AlreadyExists || status.Code == rpc.NotFound):
		result, reason = pb.CreatePersistentSubscriptionCompleted_AlreadyExists, status.Message
	case kind == failed, kind == undecided && status.Message == textException: // it says so for settings that it refuses
		result, reason = pb.CreatePersistentSubscriptionCompleted_Fail, cmp.Or(status.Trailer("reason"), status.Message)
	case kind == undecided:
		return errNoReply
	default:
		return err
	}
	return r.answer(r.command+1, &pb.CreatePersistentSubscriptionCompleted{Result: &result, Reason: &reason})
}

func (r *request) joinGroup(ctx context.Context) error {
	var m pb.ConnectToPersistentSubscription
	if err := r.unmarshal(&m); err != nil {
		return err
	}
	stream, group := m.GetEventStreamId(), m.GetSubscriptionId()
	if r.isAll(stream) {
		return r.joinAll(ctx, group, m.GetAllowedInFlightMessages())
	}
	c, err := r.openGroup(ctx, &rpcpb.GroupRead_Options{
		Source: &rpcpb.GroupRead_Options_Stream{Stream: streamName(stream)}, Group: group, Window: m.GetAllowedInFlightMessages(),
	})
	if err != nil {
		return err
	}
	defer c.close()
	confirmation := &pb.PersistentSubscriptionConfirmation{LastCommitPosition: proto.Int64(-1), SubscriptionId: proto.String(stream + "::" + group)}
	if last, err := r.lastNumber(ctx, stream); err == nil { // the group works without it
		confirmation.LastEventNumber = &last
	}
	r.confirm(messages.PersistentSubscriptionConfirmation, confirmation)
	return r.forward(c, func() bool {
		if r.got.Content == rpc.HasEvent {
			event, link := r.records()
			r.pushFrame(messages.PersistentSubscriptionStreamEventAppeared, func(b []byte) []byte {
				return messages.AppendPersistentEvent(b, event, link, r.got.Event.Retries)
			})
		}
		return true
	})
}

// openGroup joins a group and waits for the confirmation. The caller must close the call.
func (r *request) openGroup(ctx context.Context, o *rpcpb.GroupRead_Options) (*call, error) {
	r.waitForLeavers(ctx)
	o.Ids = idsAsNumbers
	first, err := rpc.AppendMessage(nil, &rpcpb.GroupRead{Content: &rpcpb.GroupRead_Options_{Options: o}})
	if err != nil {
		return nil, err
	}
	r.subscription.acks.sending = first // nothing reads the queue yet, and it is no ack to wait for
	c, err := r.openTwoWay(ctx, r.sender, serviceGroups+"Read", r.subscription.acks)
	if err != nil {
		return nil, err
	}
	if err := r.awaitConfirmation(c); err != nil {
		c.close()
		return nil, err
	}
	r.subscription.joined.Store(true)
	return c, nil
}

// waitForLeavers waits for the end of the consumers that the client has closed, because a group may have no room for
// another one before.
func (r *request) waitForLeavers(ctx context.Context) {
	r.mu.Lock()
	all := slices.Collect(maps.Values(r.subscriptions))
	r.mu.Unlock()
	for _, s := range all {
		if s.joined.Load() && s.leaving.Load() {
			select {
			case <-s.done:
			case <-ctx.Done():
			}
		}
	}
}

// ackCount is how many ids one request has at most, so that it stays below the limits of servers.
const ackCount = 2000

func (b *Bridge) ack(f *messages.Frame) error {
	m := &b.loop.ack
	if cap(m.IDs) > maxCount {
		m.IDs = nil
	}
	if err := m.Decode(f.Body, &b.loop.names); err != nil {
		return err
	}
	return b.sendToGroup(f.ID, func(out []byte) []byte {
		for ids := range slices.Chunk(m.IDs, ackCount) {
			out = rpc.EndMessage(rpc.AppendAck(rpc.BeginMessage(out), ids), len(out))
		}
		return out
	})
}

// maxReason is how many bytes of the reason of a nack the node gets.
const maxReason = 8 << 10

func (b *Bridge) nack(f *messages.Frame) error {
	var m messages.PersistentNak
	if err := m.Decode(f.Body, &b.loop.names); err != nil {
		return err
	}
	reason := strings.ToValidUTF8(m.Message[:min(len(m.Message), maxReason)], "?")
	return b.sendToGroup(f.ID, func(out []byte) []byte {
		for ids := range slices.Chunk(m.IDs, ackCount) {
			nack := &rpcpb.GroupRead_Nack{Action: rpcpb.GroupRead_Nack_Action(m.Action), Reason: reason}
			for _, id := range ids {
				nack.Ids = append(nack.Ids, rpc.NewUUID(id))
			}
			out, _ = rpc.AppendMessage(out, &rpcpb.GroupRead{Content: &rpcpb.GroupRead_Nack_{Nack: nack}}) // the text is valid
		}
		return out
	})
}

// sendToGroup lets encode append requests to the call of a subscription. It drops those for one that has ended, as
// servers do.
func (b *Bridge) sendToGroup(id messages.ID, encode func([]byte) []byte) error {
	s := b.findSubscription(id)
	if s == nil || !s.joined.Load() {
		return nil
	}
	if err := s.acks.waitForRoom(b.ctx); err != nil {
		return err
	}
	s.acks.add(encode)
	b.announce(s.acks)
	return nil
}

// ackTime is how long the node gets to read an ack. It does not reply to acks, and drops those that it has not read when
// the call is cancelled.
const ackTime = 50 * time.Millisecond

// waitForAcks waits until the node has had time to read the acks so far.
func (s *subscription) waitForAcks(ctx context.Context) error {
	written, err := s.acks.flush(ctx)
	if err != nil {
		return err
	}
	return waitForNode(ctx, written)
}

// waitForNode waits until ackTime after an ack was written.
func waitForNode(ctx context.Context, written time.Time) error {
	if age := time.Since(written); age < ackTime && pause.For(ctx, ackTime-age) != nil {
		return errNoReply
	}
	return nil
}

// waitForGroups waits for the acks of all groups, and for the end of the subscriptions that the client has left. A
// client pings to know that the node has them.
func (b *Bridge) waitForGroups(ctx context.Context) error {
	b.mu.Lock()
	all := slices.Collect(maps.Values(b.subscriptions))
	b.mu.Unlock()
	var last time.Time
	for _, s := range all {
		written, err := s.acks.flush(ctx)
		if err != nil {
			return err
		}
		if written.After(last) {
			last = written
		}
		if s.leaving.Load() {
			select {
			case <-s.done:
			case <-ctx.Done():
				return errNoReply
			}
		}
	}
	return waitForNode(ctx, last)
}
