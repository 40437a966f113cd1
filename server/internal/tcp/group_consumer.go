package tcp

import (
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
)

// groupConsumer is a consumer of a group on this connection. The messages of the group wait here for the session's
// write goroutine. They are stored as events of the log, not as frames, so that a slow client with a large window uses
// little memory.
type groupConsumer struct {
	groupservice.Member
	subscription

	// The lock of the session's output guards these.
	waiting []delivery
	dropped bool // the group has dropped the consumer; the client has to be told

	taken []delivery // used by the write goroutine only
}

type delivery struct {
	event   groups.Event
	retries int
}

// connectToGroup serves ConnectToPersistentSubscription.
func (c *session) connectToGroup(f *messages.Frame, u *access.User) error {
	var m pb.ConnectToPersistentSubscription
	if !c.decode(&groupConnectShape, f, &m) || m.GetSubscriptionId() == "" || m.GetAllowedInFlightMessages() < 0 {
		c.badRequest(f, "")
		return nil
	}
	stream, known := dotnet.DecodeUTF8(m.GetEventStreamId()), u != nil || c.server.node.Dialect.Generation < core.Generation20
	if !known || !c.server.node.Access.Allowed(u, stream, access.Read) {
		return c.dropped(f.ID, pb.SubscriptionDropped_AccessDenied)
	}
	consumer := &groupConsumer{}
	consumer.subscription = subscription{session: c, id: f.ID, stream: stream, consumer: consumer}
	consumer.Member = groupservice.Member{Session: c, Consumer: groups.Consumer{
		ID: groups.ID(f.ID), From: c.addr, Window: int(m.GetAllowedInFlightMessages()), Receiver: consumer,
	}}
	if u != nil {
		consumer.User = u.Login
	}
	if c.server.node.Dialect.Generation >= core.Generation20 { // older servers do not report it
		consumer.Name = c.name
	}
	result, err := c.server.groups.Connect(stream, dotnet.DecodeUTF8(m.GetSubscriptionId()), &consumer.Member, func(key string, again bool) error {
		confirmation, err := c.groupConfirmation(stream, key)
		if err != nil {
			return err
		}
		if again {
			return c.sendMessage(messages.PersistentSubscriptionConfirmation, f.ID, confirmation)
		}
		return c.confirm(&consumer.subscription, messages.PersistentSubscriptionConfirmation, confirmation)
	})
	switch {
	case err != nil:
		return err
	case result == groupservice.NoGroup:
		return c.dropped(f.ID, pb.SubscriptionDropped_NotFound)
	case result == groupservice.GroupFull:
		return c.dropped(f.ID, pb.SubscriptionDropped_SubscriberMaxCountReached)
	}
	return nil
}

// groupConfirmation returns the confirmation of a connection to a group, with the end of the stream and of the log.
func (c *session) groupConfirmation(stream, key string) (*pb.PersistentSubscriptionConfirmation, error) {
	v := c.server.node.View()
	info, err := v.Info(stream)
	if err != nil {
		return nil, err
	}
	last := info.Last
	if info.Deleted {
		last = messages.DeletedNumber
	}
	last = c.numberForClient(last)
	at, err := v.IndexedPosition()
	if err != nil {
		return nil, err
	}
	return &pb.PersistentSubscriptionConfirmation{LastCommitPosition: &at, SubscriptionId: &key, LastEventNumber: &last}, nil
}

// dropped tells a client that its subscription was refused.
func (c *session) dropped(id messages.ID, reason pb.SubscriptionDropped_SubscriptionDropReason) error {
	return c.sendMessage(messages.SubscriptionDropped, id, &pb.SubscriptionDropped{Reason: &reason})
}

// Deliver implements groups.Receiver.
func (consumer *groupConsumer) Deliver(e *groups.Event, retries int) {
	o := consumer.session.out
	o.mu.Lock()
	consumer.waiting = append(consumer.waiting, delivery{*e, retries})
	slow := len(consumer.waiting) > maxPendingFrames // the client acks messages without reading them
	marked := o.markDirty(&consumer.subscription)
	o.mu.Unlock()
	if marked {
		core.Signal(o.wake)
	}
	if slow {
		consumer.session.end(errSlowReader)
	}
}

// Drop implements groups.Receiver. The client is told after the messages that wait. The caller has the lock of the
// group service.
func (consumer *groupConsumer) Drop() {
	consumer.Dropped()
	o := consumer.session.out
	o.mu.Lock()
	consumer.dropped = true
	marked := o.markDirty(&consumer.subscription)
	o.mu.Unlock()
	if marked {
		core.Signal(o.wake)
	}
}

// deliverMessages appends the messages that wait to b, and reports whether there are more than this write may carry.
func (c *session) deliverMessages(consumer *groupConsumer, b *batch) (more bool, err error) {
	limit := min(deliverLimit, len(b.events)+deliverTurn)
	narrow, counted := c.numbers32(), c.server.dialect.Generation > core.Generation394
	for len(b.events) < limit {
		if len(consumer.taken) == 0 {
			c.out.mu.Lock()
			consumer.taken, consumer.waiting = consumer.waiting, nil // so that an idle consumer keeps no memory of a burst
			last := len(consumer.taken) == 0 && consumer.dropped
			consumer.unsubscribed = last
			c.out.mu.Unlock()
			if last {
				start := len(b.events)
				b.events = messages.AppendFrameStart(b.events, messages.SubscriptionDropped, consumer.id, nil)
				b.events, err = messages.EndFrame(b.events, start)
				return false, err
			}
			if len(consumer.taken) == 0 {
				return false, nil
			}
		}
		if b.events, err = appendMessage(b.events, consumer.id, &consumer.taken[0], narrow, counted); err != nil {
			return false, err
		}
		consumer.taken[0] = delivery{}
		consumer.taken = consumer.taken[1:]
	}
	return true, nil
}

// appendMessage appends the frame that delivers a message. Older versions do not send the number of retries.
func appendMessage(b []byte, id messages.ID, d *delivery, narrow, counted bool) ([]byte, error) {
	const retryCount = 2
	var event, link []byte
	about, followed := d.event.Resolved()
	if about != nil {
		event = core.EncodedFor(about, narrow)
	}
	if followed != nil {
		link = core.EncodedFor(followed, narrow)
	}
	start := len(b)
	b = messages.AppendFrameStart(b, messages.PersistentSubscriptionStreamEventAppeared, id, nil)
	b = messages.AppendIndexed(b, 1, event, link)
	if counted {
		b = wire.AppendInt(b, retryCount, int64(d.retries))
	}
	return messages.EndFrame(b, start)
}
