package bridge

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/rpc"
	"github.com/goeventstore/eventstore/internal/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// subscription is a request with many replies.
type subscription struct {
	cancel    context.CancelFunc
	done      chan struct{} // closed when its call has ended
	acks      *queue        // the requests of a group; other subscriptions leave it empty
	joined    atomic.Bool   // a group reads acks
	confirmed bool          // only for the goroutine of the request
	leaving   atomic.Bool   // the client has unsubscribed
}

// startSubscription serves a lasting request in a new goroutine.
func (r *request) startSubscription(serve func(*request, context.Context) error) {
	ctx, cancel := context.WithCancel(r.ctx)
	s := &subscription{cancel: cancel, done: make(chan struct{}), acks: newQueue()}
	r.subscription = s
	r.mu.Lock()
	if previous := r.subscriptions[r.id]; previous != nil {
		previous.cancel()
	}
	r.subscriptions[r.id] = s
	r.mu.Unlock()
	r.goroutines.Go(func() {
		err := serve(r, ctx)
		r.holdSubscription(ctx, err)
		cancel()
		if s.joined.Load() && s.leaving.Load() { // the node does not confirm that it has removed the consumer
			_ = waitForNode(r.ctx, time.Now()) //nolint:contextcheck // ctx has ended
		}
		close(s.done)
		r.mu.Lock()
		current := r.subscriptions[r.id] == s
		if current {
			delete(r.subscriptions, r.id)
		}
		r.mu.Unlock()
		if current && r.ctx.Err() == nil {
			r.endSubscription(err)
		}
	})
}

// endSubscription sends the last frame of a subscription.
func (r *request) endSubscription(err error) {
	reason := pb.SubscriptionDropped_Unsubscribed // our client subscribes again
	switch kind, status := kindOf(err); {
	case r.subscription.leaving.Load():
	case kind == denied:
		reason = pb.SubscriptionDropped_AccessDenied
	case r.subscription.confirmed:
	case errors.Is(err, errNoIndex), status != nil && status.Trailer("exception") == "persistent-subscription-does-not-exist":
		reason = pb.SubscriptionDropped_NotFound
	case status != nil && status.Trailer("exception") == "maximum-subscribers-reached":
		reason = pb.SubscriptionDropped_SubscriberMaxCountReached
	default:
		r.refuse(r.id, err)
		return
	}
	var m pb.SubscriptionDropped
	if reason != m.GetReason() { // servers leave out the default
		m.Reason = &reason
	}
	_ = r.answer(messages.SubscriptionDropped, &m)
}

func (b *Bridge) findSubscription(id messages.ID) *subscription {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.subscriptions[id]
}

func (b *Bridge) unsubscribe(f *messages.Frame) error {
	b.announce(nil)
	if s := b.findSubscription(f.ID); s != nil && !s.leaving.Swap(true) {
		b.goroutines.Go(func() {
			ctx, cancel := context.WithTimeout(b.ctx, b.cfg.Timeout)
			defer cancel()
			_ = s.waitForAcks(ctx) // if they are lost, the node delivers the events again
			s.cancel()
		})
	}
	return nil
}

// awaitConfirmation reads the first reply of a subscription.
func (r *request) awaitConfirmation(c *call) error {
	c.useIdleBuffer()
	err := r.receive(c)
	if kind, _ := kindOf(err); kind != noStatus || errors.Is(err, errNoReply) {
		return err
	}
	if err != nil || r.got.Content != rpc.HasConfirmation {
		return errEndedEarly
	}
	return nil
}

// confirm tells the client that the subscription has begun.
func (r *request) confirm(c messages.Command, m proto.Message) {
	r.subscription.confirmed = true
	_ = r.answer(c, m)
}

// idleKept is the size of the largest buffer that a subscription keeps while it waits.
const idleKept = 64 << 10

// forward calls push when r.got has a reply, until the call ends or push returns false. It sends the frames that push
// adds to r.out before it waits.
func (r *request) forward(c *call, push func() bool) error {
	defer func() { r.send(r.out) }()
	for {
		if !c.ready() {
			r.send(r.out)
			r.out, r.event, r.link = emptied(r.out, idleKept), emptied(r.event, idleKept), emptied(r.link, idleKept)
			r.got = rpc.ReadReply{}
		}
		if err := r.receive(c); err != nil {
			return err
		}
		if !push() {
			return errEndedEarly
		}
	}
}

// pushFrame adds a frame to r.out. appendBody appends its body.
func (r *request) pushFrame(c messages.Command, appendBody func([]byte) []byte) {
	r.out, _ = messages.EndFrame(appendBody(messages.AppendFrameStart(r.out, c, r.id, nil)), len(r.out)) // see maxReply
}

func (r *request) pushEvent() {
	at := r.position()
	event, link := r.records()
	r.pushFrame(messages.StreamEventAppeared, func(b []byte) []byte { return messages.AppendAppeared(b, event, link, at.Commit, at.Prepare) })
}

// errNoIndex says that the node has refused a subscription to an index.
var errNoIndex = errors.New("the index cannot be read")

func (r *request) subscribe(ctx context.Context) error {
	var m pb.FilteredSubscribeToStream // its first two fields are those of SubscribeToStream
	if err := r.unmarshal(&m); err != nil {
		return err
	}
	switch filtered := r.command == messages.FilteredSubscribeToStream; {
	case !filtered && m.GetEventStreamId() != "":
		return r.subscribeToStream(ctx, m.GetEventStreamId(), m.GetResolveLinkTos())
	case !filtered:
		return r.subscribeToAll(ctx, m.GetResolveLinkTos(), nil)
	case m.GetEventStreamId() != "":
		return errors.New(Unsupported + "a filtered subscription to a single stream")
	}
	filter := r.filterOf(m.GetFilter(), m.GetCheckpointInterval())
	err := explainPattern(filter, r.subscribeToAll(ctx, m.GetResolveLinkTos(), filter))
	if kind, _ := kindOf(err); kind == failed && r.isIndex(filter) { // after BadRequest the client would filter, and find nothing
		return errNoIndex
	}
	return err
}

// subscribeToStream subscribes first, and then asks for the last number. In the other order, an event between the two
// would be neither in the confirmation nor among the new events.
func (r *request) subscribeToStream(ctx context.Context, stream string, resolve bool) error {
	last := messages.DeletedNumber
	c, err := r.openRead(ctx, inStream(stream, -1, false, resolve), subscribing)
	if err == nil {
		defer c.close()
		err = r.awaitConfirmation(c)
	}
	if err == nil {
		last, err = r.lastNumber(ctx, stream)
	}
	if kind, _ := kindOf(err); err != nil && kind != deleted {
		return err
	}
	r.confirm(messages.SubscriptionConfirmation, &pb.SubscriptionConfirmation{LastCommitPosition: proto.Int64(-1), LastEventNumber: proto.Int64(last)})
	if err != nil {
		return err
	}
	return r.forward(c, func() bool {
		switch number := r.got.Event.Original().Number; {
		case r.got.Content != rpc.HasEvent || number <= last:
		case number > last+1 && number != messages.DeletedNumber: // the client must read the events in between
			return false
		default:
			last = number
			r.pushEvent()
		}
		return true
	})
}

func (r *request) subscribeToAll(ctx context.Context, resolve bool, filter *rpcpb.Filter) error {
	reading, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	last, err := r.eventBefore(reading, endOfAll)
	if cancel(); err != nil {
		return err
	}
	c, err := r.openRead(ctx, afterEvent(last, resolve, filter), subscribing)
	if err != nil {
		return err
	}
	defer c.close()
	if err := r.awaitConfirmation(c); err != nil {
		return err
	}
	r.confirm(messages.SubscriptionConfirmation, &pb.SubscriptionConfirmation{LastCommitPosition: &last.Commit})
	return r.forward(c, func() bool {
		switch got := &r.got; {
		case got.Content == rpc.HasEvent && last.before(r.position()):
			r.pushEvent()
		case got.Content == rpc.HasCheckpoint && got.Commit == got.Prepare && got.Commit > last.Commit: // others name no event
			r.pushFrame(messages.CheckpointReached, func(b []byte) []byte { return wire.AppendInt(wire.AppendInt(b, 1, got.Commit), 2, got.Prepare) })
		}
		return true
	})
}
