package bridge

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

func (r *request) joinGroup(ctx context.Context) error {
	var m pb.ConnectToPersistentSubscription
	if err := r.unmarshal(&m); err != nil {
		return err
	}

	s := r.subscription
	stream := m.GetEventStreamId()
	group := m.GetSubscriptionId()
	isAll := r.isAll(stream)
	f := &feed{stream: stream}
	if isAll {
		f.stream = ""
	}

	f.open = func(ctx context.Context) (*call, error) {
		c, err := r.openGroup(ctx, stream, group, m.GetAllowedInFlightMessages())
		if err != nil || s.confirmed {
			return c, err
		}

		confirmation := &pb.PersistentSubscriptionConfirmation{
			LastCommitPosition: new(int64(-1)),
			SubscriptionId:     new(stream + "::" + group),
		}
		if isAll {
			end, _ := r.endOf(ctx, f)
			f.end.Store(end)
		} else if last, err := r.lastNumber(ctx, stream); err == nil {
			// Include the stream's last event number in the confirmation. It is optional, so we ignore a failed lookup.
			f.end.Store(last)
			confirmation.LastEventNumber = &last
		}
		r.confirm(messages.PersistentSubscriptionConfirmation, confirmation)
		return c, nil
	}

	f.push = func() bool {
		if r.got.Content != rpc.HasEvent || !s.consumer.deliver(r.got.Event.Original()) {
			return true
		}

		at, end := r.position(), r.got.Event.Original().Number
		if isAll {
			end = at.Commit
		}
		event, link := r.records()
		r.pushFrame(messages.PersistentSubscriptionStreamEventAppeared, func(b []byte) []byte {
			if r.got.Event.Retries == 0 && !r.cfg.OwnClient { // leave out a retry count of 0, as a real server does
				return messages.AppendIndexed(b, 1, event, link)
			}
			b = messages.AppendPersistentEvent(b, event, link, r.got.Event.Retries)
			if r.tellsPosition() {
				b = tcpext.AppendPosition(b, at)
			}
			return b
		})
		f.end.Store(end)
		return true
	}

	return r.follow(ctx, f)
}

// openGroup joins a persistent subscription and waits for the node to confirm. The caller must close the returned call.
func (r *request) openGroup(ctx context.Context, stream, group string, window int32) (*call, error) {
	s := r.subscription
	// A group may limit its number of consumers, and those that we are still closing would count toward that.
	if err := r.waitForUnsubscribed(ctx); err != nil {
		return nil, err
	}
	if s.confirmed {
		// We are rejoining, so give the node time to remove our old consumer. If ctx is done, joining fails below.
		_ = pause.For(ctx, ackTime)
	}

	o := &rpcpb.GroupRead_Options{
		Source: &rpcpb.GroupRead_Options_Stream{Stream: streamName(stream)},
		Group:  group,
		Window: window,
		Ids:    idsAsNumbers,
	}
	if r.isAll(stream) {
		o.Source = &rpcpb.GroupRead_Options_All{}
	}
	first, err := rpc.AppendMessage(nil, &rpcpb.GroupRead{Content: &rpcpb.GroupRead_Options_{Options: o}})
	if err != nil {
		return nil, err
	}

	var acks *queue
	open := func() (*call, error) {
		acks = newQueue()
		// Put the subscribe request straight into the send buffer. acks.add would count it as an unsent ack, and anyone
		// who waits for the acks to be sent would then wait for this request too.
		acks.sending = first
		return r.awaitConfirmation(r.openTwoWay(ctx, r.sender, serviceGroups+"Read", acks))
	}
	c, err := open()
	if mayHideError(err, stream, group) {
		c, err = r.explainJoin(ctx, stream, group, open)
	}
	if err != nil {
		return nil, err
	}

	s.consumer.join(acks, window)
	s.joined.Store(true)
	return c, nil
}

// waitForUnsubscribed waits for the subscriptions that the client has canceled to finish shutting down.
func (b *Bridge) waitForUnsubscribed(ctx context.Context) error {
	b.mu.Lock()
	all := slices.Collect(maps.Keys(b.unsubscribed))
	b.mu.Unlock()
	for _, s := range all {
		select {
		case <-s.done:
		case <-ctx.Done():
			return ErrNoReply
		}
	}
	return nil
}

// ackCount limits the event IDs in one ack or nack message, so that the message stays below the limits of servers.
const ackCount = 2000

func (b *Bridge) ack(f *messages.Frame) error {
	m := &b.loop.ack
	if cap(m.IDs) > maxCount {
		m.IDs = nil
	}
	if err := m.Decode(f.Body, &b.loop.names); err != nil {
		return err
	}
	b.sendToGroup(f, m.IDs, appendAck)
	return nil
}

func appendAck(out []byte, ids []uuid.UUID) []byte {
	return rpc.EndMessage(rpc.AppendAck(rpc.BeginMessage(out), ids), len(out))
}

const maxReason = 8 << 10

func (b *Bridge) nack(f *messages.Frame) error {
	var m messages.PersistentNak
	if err := m.Decode(f.Body, &b.loop.names); err != nil {
		return err
	}
	reason := strings.ToValidUTF8(m.Message[:min(len(m.Message), maxReason)], "?")
	b.sendToGroup(f, m.IDs, func(out []byte, ids []uuid.UUID) []byte {
		nack := &rpcpb.GroupRead_Nack{Action: rpcpb.GroupRead_Nack_Action(m.Action), Reason: reason}
		for _, id := range ids {
			nack.Ids = append(nack.Ids, rpc.NewUUID(id))
		}
		// Encoding cannot fail, because reason is valid UTF-8.
		out, _ = rpc.AppendMessage(out, &rpcpb.GroupRead{Content: &rpcpb.GroupRead_Nack_{Nack: nack}})
		return out
	})
	return nil
}

// maxAnswers is how many bytes of acks and nacks may wait for a node that does not read them.
const maxAnswers = 16 << 20

// sendToGroup forwards a client's ack or nack to the node, on the gRPC call of the subscription that it belongs to. If
// that subscription has stopped, the ack or nack is silently dropped.
func (b *Bridge) sendToGroup(f *messages.Frame, ids []uuid.UUID, encode func([]byte, []uuid.UUID) []byte) {
	b.mu.Lock()
	s := b.subscriptions[f.ID]
	b.mu.Unlock()
	if s == nil {
		return
	}
	acks := s.consumer.answer(ids, f.Command == messages.PersistentSubscriptionNakEvents)
	if acks == nil {
		return
	}

	for part := range slices.Chunk(ids, ackCount) {
		waiting := acks.add(func(out []byte) []byte { return encode(out, part) })
		if waiting > maxAnswers {
			// The node is not reading our acks and nacks, so drop the subscription to keep the queue from growing.
			// No message is lost: the client resubscribes, and the node redelivers the unacknowledged messages.
			s.cancel()
		}
	}
	b.announce(acks)
}

// ackTime is how long we give the node to read an ack. We have to guess, because the node does not confirm acks, and it
// drops unread acks when the call is cancelled.
const ackTime = 50 * time.Millisecond

// waitForAcks waits until the queued acks are written, and the node has had time to read them. A queue may be nil.
func waitForAcks(ctx context.Context, queues ...*queue) error {
	var last time.Time
	for _, acks := range queues {
		written, err := acks.flush(ctx)
		if err != nil {
			return err
		}
		if written.After(last) {
			last = written
		}
	}

	if age := time.Since(last); age < ackTime && pause.For(ctx, ackTime-age) != nil {
		return ErrNoReply
	}
	return nil
}

// waitForGroups waits for the client's earlier acks and unsubscribes to take effect. It flushes the acks of all
// persistent subscriptions, gives the node time to read them, and waits for canceled subscriptions to shut down.
func (b *Bridge) waitForGroups(ctx context.Context) error {
	b.mu.Lock()
	var queues []*queue
	for _, s := range b.subscriptions {
		queues = append(queues, s.consumer.requests())
	}
	b.mu.Unlock()

	if err := waitForAcks(ctx, queues...); err != nil {
		return err
	}
	return b.waitForUnsubscribed(ctx)
}
