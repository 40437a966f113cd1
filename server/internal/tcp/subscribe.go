package tcp

import (
	"container/list"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// maxSubscriptions bounds the subscriptions of one connection.
const maxSubscriptions = 100_000

// textManySubscriptions is the reply to one more.
const textManySubscriptions = "The connection has reached its limit of 100,000 subscriptions. Use another connection for more."

// subscription is a cursor over a stream or the whole log. Events that are not delivered yet stay in the store.
type subscription struct {
	session *session
	id      messages.ID
	stream  string // "" for the whole log
	resolve bool   // links are resolved; the permission to read their targets is not checked

	filter   *core.Filter // nil selects all events
	interval int32        // a checkpoint follows after so many examined events; 0 means never

	consumer *groupConsumer // set for a consumer of a group, which then says what comes next

	registered *list.Element // its place in the registry, whose lock guards it

	// The cursor: the number of the next event of the stream, or the position of the next record of the log. Once the
	// subscription is live, only the session's write goroutine uses it.
	number int64
	place  store.Position
	seen   int32 // events since the last checkpoint

	// The lock of the session's output guards these.
	live         bool          // the confirmation is queued
	dirty        bool          // it is in the queue of subscriptions that may have events to deliver
	nextDirty    *subscription // in that queue
	unsubscribed bool          // the client has unsubscribed
}

// subscribe serves SubscribeToStream.
func (c *session) subscribe(f *messages.Frame, u *access.User) error {
	var m pb.SubscribeToStream
	if !c.decode(&subscribeShape, f, &m) {
		c.badRequest(f, "")
		return nil
	}
	if m.EventStreamId == nil {
		if err := c.missingStream(f); err != nil {
			return err
		}
	}
	return c.subscribeTo(f, u, &subscription{stream: dotnet.DecodeUTF8(m.GetEventStreamId()), resolve: m.GetResolveLinkTos()})
}

// missingStream returns an error if a subscription must have the field for the stream. In other versions it may be
// missing, and stands for all streams.
func (c *session) missingStream(f *messages.Frame) error {
	if g := c.server.dialect.Generation; g < core.Generation20 || g > core.Generation2110 {
		return nil
	}
	return errProtocol{id: f.ID, text: "Error while processing package. Error: Value cannot be null. (Parameter 'value')"}
}

// subscribeTo checks the permission and starts a subscription.
func (c *session) subscribeTo(f *messages.Frame, u *access.User, sub *subscription) error {
	if len(c.subs)+len(c.replaced) >= maxSubscriptions {
		c.sendText(messages.BadRequest, f.ID, textManySubscriptions)
		return nil
	}
	governed := sub.stream
	if governed == "" {
		governed = access.AllStreams
	}
	if !c.server.node.Access.Allowed(u, governed, access.Read) {
		return c.dropped(f.ID, pb.SubscriptionDropped_AccessDenied)
	}
	sub.session, sub.id = c, f.ID
	// The subscription is registered before the log is read. So an event that is committed in between is either read
	// here or marks the subscription.
	c.server.subscriptions.add(sub)
	confirmation, err := sub.begin()
	if err != nil {
		c.server.subscriptions.remove(sub)
		return err
	}
	if earlier, ok := c.subs[f.ID]; ok {
		c.replaced = append(c.replaced, earlier)
	}
	c.subs[f.ID] = sub
	return c.confirm(sub, messages.SubscriptionConfirmation, confirmation)
}

// begin sets the cursor after the last event, and returns the confirmation.
func (sub *subscription) begin() (*pb.SubscriptionConfirmation, error) {
	v := sub.session.server.node.View()
	at, err := v.IndexedPosition()
	if err != nil {
		return nil, err
	}
	confirmation := &pb.SubscriptionConfirmation{LastCommitPosition: &at}
	if sub.stream == "" {
		sub.place = store.Position{Commit: v.At + 1}
		return confirmation, nil
	}
	info, err := v.Info(sub.stream)
	if err != nil {
		return nil, err
	}
	last := info.Last
	sub.number = info.Last + 1
	if info.Deleted { // the metastream may get more events, but with lower numbers than this
		last, sub.number = messages.DeletedNumber, noNumber
	}
	last = sub.session.numberForClient(last)
	confirmation.LastEventNumber = &last
	return confirmation, nil
}

// noNumber is the cursor of a stream that cannot get more events.
const noNumber = -1

// confirm queues the confirmation and makes the subscription live in one step, so that no event comes before it.
func (c *session) confirm(sub *subscription, command messages.Command, confirmation proto.Message) error {
	frame, err := messages.AppendFrame(c.scratch[:0], sub.id, nil, messages.Of(command, confirmation))
	if err != nil {
		return err
	}
	c.scratch = frame
	o := c.out
	o.mu.Lock()
	err = o.add(frame)
	sub.live, o.confirmed = true, true
	o.markDirty(sub) // events may have been committed since the cursor was set
	o.mu.Unlock()
	core.Signal(o.wake)
	return err
}

// unsubscribe serves UnsubscribeFromStream. An unknown id gets no reply.
func (c *session) unsubscribe(f *messages.Frame, _ *access.User) error {
	if !unsubscribeShape.fits(f.Body, c.lenient()) {
		c.badRequest(f, "")
		return nil
	}
	c.server.groups.Unsubscribe(f.ID)
	sub, ok := c.subs[f.ID]
	if !ok {
		return nil
	}
	delete(c.subs, f.ID)
	c.server.subscriptions.remove(sub)
	c.out.mu.Lock()
	sub.unsubscribed = true
	c.out.mu.Unlock()
	c.sendText(messages.SubscriptionDropped, f.ID, "")
	return nil
}

// unsubscribeAll removes the subscriptions of a session that has ended.
func (c *session) unsubscribeAll() {
	c.server.groups.DisconnectSession(c)
	for _, sub := range c.subs {
		c.server.subscriptions.remove(sub)
	}
	for _, sub := range c.replaced {
		c.server.subscriptions.remove(sub)
	}
}

// registry has the subscriptions by stream, in the order in which they were made.
type registry struct {
	affected []*subscription // reused by committed

	mu       sync.Mutex
	byStream map[string]*list.List // of *subscription; "" stands for the whole log
}

func (r *registry) add(sub *subscription) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byStream == nil {
		r.byStream = make(map[string]*list.List)
	}
	subs := r.byStream[sub.stream]
	if subs == nil {
		subs = list.New()
		r.byStream[sub.stream] = subs
	}
	sub.registered = subs.PushBack(sub)
}

func (r *registry) remove(sub *subscription) {
	r.mu.Lock()
	defer r.mu.Unlock()
	subs := r.byStream[sub.stream]
	if subs == nil {
		return // dropAll has removed it
	}
	if subs.Remove(sub.registered); subs.Len() == 0 { // Remove ignores an element of a list that dropAll has taken
		delete(r.byStream, sub.stream)
	}
}

// appendList appends the subscriptions of a list, which may be nil.
func appendList(subs []*subscription, l *list.List) []*subscription {
	if l == nil {
		return subs
	}
	for e := l.Front(); e != nil; e = e.Next() {
		subs = append(subs, e.Value.(*subscription))
	}
	return subs
}

// committed wakes the sessions with subscriptions to these streams. The writer calls it after each commit.
func (r *registry) committed(streams []string) {
	r.affected = r.appendAffected(r.affected[:0], streams)
	for _, sub := range r.affected {
		o := sub.session.out
		o.mu.Lock()
		marked := o.markDirty(sub)
		o.mu.Unlock()
		if marked {
			core.Signal(o.wake)
		}
	}
	clear(r.affected)
}

// appendAffected appends the subscriptions that get an event of one of these streams.
func (r *registry) appendAffected(subs []*subscription, streams []string) []*subscription {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.byStream) == 0 || len(streams) == 0 {
		return subs
	}
	subs = appendList(subs, r.byStream[""])
	for _, stream := range streams {
		subs = appendList(subs, r.byStream[stream])
	}
	return subs
}

// dropAll ends all subscriptions and tells their clients.
func (r *registry) dropAll() {
	r.mu.Lock()
	all := r.byStream
	r.byStream = nil
	r.mu.Unlock()
	for _, subs := range all {
		for _, sub := range appendList(nil, subs) {
			sub.drop()
		}
	}
}

// drop tells the client that its subscription has ended.
func (sub *subscription) drop() {
	frame, _ := messages.EndFrame(messages.AppendFrameStart(nil, messages.SubscriptionDropped, sub.id, nil), 0)
	o := sub.session.out
	o.mu.Lock()
	sub.unsubscribed = true
	err := o.add(frame)
	o.mu.Unlock()
	core.Signal(o.wake)
	if err != nil {
		sub.session.end(err)
	}
}
