package bridge

import (
	"context"
	"errors"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// subscription is the state of a running subscription to a stream, to $all or to a group.
type subscription struct {
	cancel    context.CancelFunc
	done      chan struct{} // closed when the subscription has ended and its gRPC call has stopped
	consumer  consumer
	pushed    atomic.Uint64 // how many events and progress markers we have pushed to the client
	joined    atomic.Bool   // we have joined a consumer group (a persistent subscription)
	confirmed bool          // we told the client that it is subscribed; used only by the request's goroutine
	leaving   atomic.Bool   // the client has unsubscribed
}

// startSubscription registers a subscription, and runs serve for it in a new goroutine. It cancels an earlier
// subscription with the same correlation ID.
func (r *request) startSubscription(serve func(*request, context.Context) error) {
	ctx, cancel := context.WithCancel(r.ctx)
	s := &subscription{cancel: cancel, done: make(chan struct{})}
	r.subscription = s

	r.mu.Lock()
	if previous := r.subscriptions[r.id]; previous != nil {
		previous.cancel()
	}
	r.subscriptions[r.id] = s
	r.mu.Unlock()

	r.goroutines.Go(func() {
		err := serve(r, ctx)
		cancel()
		// After leaving a consumer group, give the server time to remove us from it. It sends no confirmation.
		if s.joined.Load() && s.leaving.Load() {
			_ = pause.For(r.ctx, ackTime) //nolint:contextcheck // ctx has ended
		}
		close(s.done)

		r.mu.Lock()
		delete(r.unsubscribed, s)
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

// endSubscription tells the client that its subscription has stopped, with SubscriptionDropped or with an error reply.
func (r *request) endSubscription(err error) {
	// Use the reason "unsubscribed" unless a better one applies, even after a failure. This library's client knows
	// whether it asked to unsubscribe, and resubscribes if it did not.
	reason := pb.SubscriptionDropped_Unsubscribed
	kind, status := kindOf(err)
	isGroupMissing := status != nil && status.Trailer("exception") == exceptionNoGroup
	switch {
	case r.subscription.leaving.Load():
	case kind == denied:
		reason = pb.SubscriptionDropped_AccessDenied
	case r.keepsSubscription():
		if kind != unauthenticated {
			// Turn err into a permanent error. A temporary one would be sent as "retry your request", which a client
			// does not expect once it is subscribed.
			err = tcpext.SubscriptionFailed.Errorf("%v", err)
		}
		r.reject(r.id, err)
		return
	case r.subscription.confirmed:
	case errors.Is(err, errNoIndex) || isGroupMissing:
		reason = pb.SubscriptionDropped_NotFound
	case status != nil && status.Trailer("exception") == exceptionGroupFull:
		reason = pb.SubscriptionDropped_SubscriberMaxCountReached
	case kind == failed && !isAboutRequest(err):
		r.reject(r.id, tcpext.SubscriptionFailed.Errorf("%s", status.Message))
		return
	default:
		r.reject(r.id, err)
		return
	}

	var m pb.SubscriptionDropped
	if reason != m.GetReason() { // m is still empty, so this omits a default reason, as a real server does
		m.Reason = &reason
	}
	_ = r.answer(messages.SubscriptionDropped, &m)
}

// isAboutRequest reports whether a rejected request was itself at fault, rather than a proxy or an unhealthy server.
func isAboutRequest(err error) bool {
	_, s := kindOf(err) // the caller passes only rejections, which always have a gRPC status, so s is not nil
	return asHTTPError(err) == nil && s.Code != rpc.Unknown && s.Code != rpc.Internal && s.Code != rpc.Unimplemented
}

// unsubscribe serves UnsubscribeFromStream. It cancels the subscription in the background, after giving the node time
// to read any acks that the client has just sent.
func (b *Bridge) unsubscribe(f *messages.Frame) error {
	b.announce(nil)

	b.mu.Lock()
	defer b.mu.Unlock()
	if s := b.subscriptions[f.ID]; s != nil && !s.leaving.Load() {
		s.leaving.Store(true)
		b.unsubscribed[s] = struct{}{}
		b.goroutines.Go(func() {
			ctx, cancel := context.WithTimeout(b.ctx, b.cfg.Timeout)
			defer cancel()

			written, _ := s.consumer.requests().flush(ctx) // if acks are lost, the node delivers the events again
			// Let the server read our last acks before we cancel the subscription, or it would drop them. First make a
			// cheap call, whose reply shows that the network is not stalled. Then wait a little longer.
			if !written.IsZero() {
				short, stop := context.WithTimeout(ctx, 10*ackTime) // do not keep an unsubscribing client waiting long
				defer stop()
				_ = b.unary(short, sender{isProbe: true}, methodFeatures, &rpcpb.Empty{}, &rpcpb.Empty{})
				_ = pause.For(ctx, ackTime)
			}
			s.cancel()
		})
	}
	return nil
}

// awaitConfirmation waits for the node to confirm a subscription. c and err are the results of opening its call. It
// closes the call if no confirmation arrives.
func (r *request) awaitConfirmation(c *call, err error) (*call, error) {
	if err != nil {
		return nil, err
	}

	c.buffer = make([]byte, 0, idleBuffer)
	return r.expect(c, rpc.HasConfirmation)
}

// namesEnd reports whether the node's message "caught up" says which event number or position it has reached.
func (b *Bridge) namesEnd() bool {
	isLate2410 := b.Since(24, 10, 5) && !b.Since(25, 0, 0)
	return isLate2410 || b.Since(25, 0, 1)
}

// usesNamedEnd reports whether a confirmation gets its end from that message, which saves a read. The gateway does not
// wait for it, because it can resume an interrupted call only once it has confirmed.
func (b *Bridge) usesNamedEnd() bool { return b.cfg.OwnClient && b.namesEnd() }

// subscribeFromEnd opens a subscription whose options start at the end. If usesNamedEnd is true, it leaves the number
// or the position of that end in r.got. The caller must close the call.
func (r *request) subscribeFromEnd(ctx context.Context, o *readOptions) (*call, error) {
	c, err := r.awaitConfirmation(r.openRead(ctx, o, subscribing))
	if err != nil || !r.usesNamedEnd() {
		return c, err
	}

	// The node sends this right after the confirmation, with the same end that it would confirm over TCP.
	return r.expect(c, rpc.HasCaughtUp)
}

// expect receives the next message of a subscription, and closes the call unless that has the given content.
func (r *request) expect(c *call, content rpc.Content) (*call, error) {
	err := r.receive(c)
	if err == nil && r.got.Content == content {
		return c, nil
	}

	c.close()
	if kind, _ := kindOf(err); kind != noStatus || errors.Is(err, ErrNoReply) {
		return nil, err
	}
	return nil, ErrEndedEarly
}

func (r *request) confirm(c messages.Command, m proto.Message) {
	r.subscription.confirmed = true
	_ = r.answer(c, m)
}

// idleKept is the size of the largest buffer that a subscription keeps while it waits.
const idleKept = 64 << 10

// forward relays a gRPC subscription to the client, until the call ends or the callback returns false. For each message
// from the node, the callback must convert r.got to TCP frames and append them to r.out. The frames are sent in
// batches, whenever we have to wait for the node.
func (r *request) forward(c *call, push func() bool) error {
	flush := func() {
		r.send(r.out)
		r.out = emptied(r.out, idleKept)
		r.event = emptied(r.event, idleKept)
		r.link = emptied(r.link, idleKept)
		r.got = rpc.ReadReply{}
	}
	defer flush()

	for {
		if !c.ready() {
			flush()
		}
		if err := r.receive(c); err != nil {
			return err
		}
		if !push() {
			return ErrEndedEarly
		}
	}
}

func (r *request) pushFrame(c messages.Command, appendBody func([]byte) []byte) {
	// EndFrame cannot fail, because maxReply keeps a reply small enough for a frame.
	r.out, _ = messages.EndFrame(appendBody(messages.AppendFrameStart(r.out, c, r.id, nil)), len(r.out))
	r.subscription.pushed.Add(1)
}

func (r *request) pushEvent() {
	at := r.position()
	event, link := r.records()
	r.pushFrame(messages.StreamEventAppeared, func(b []byte) []byte {
		return messages.AppendAppeared(b, event, link, at.Commit, at.Prepare)
	})
}

// errNoIndex says that the node has rejected a subscription to an index.
var errNoIndex = errors.New("the index cannot be read")

func (r *request) subscribe(ctx context.Context) error {
	var m pb.FilteredSubscribeToStream // also decodes a plain SubscribeToStream, whose two fields it shares
	if err := r.unmarshal(&m); err != nil {
		return err
	}

	switch filtered := r.command == messages.FilteredSubscribeToStream; {
	case !filtered && m.GetEventStreamId() != "":
		return r.subscribeToStream(ctx, m.GetEventStreamId(), m.GetResolveLinkTos())
	case !filtered:
		return r.subscribeToAll(ctx, m.GetResolveLinkTos(), nil, "")
	case m.GetEventStreamId() != "":
		return tcpext.Unsupported.Errorf("a filtered subscription to a single stream")
	}

	filter, indexName := r.filterOf(m.GetFilter(), m.GetCheckpointInterval()), index.Of(m.GetFilter())
	err := explainPattern(filter, r.subscribeToAll(ctx, m.GetResolveLinkTos(), filter, indexName))
	switch kind, status := kindOf(err); {
	case isNoIndex(status) && r.cfg.OwnClient:
		return tcpext.NoIndex.Errorf("%q", indexName)
	case kind == failed && !r.cfg.OwnClient && asHTTPError(err) == nil && indexName != "":
		r.warn(ctx, "subscription refused", "", err) // log the reason, because the reply has no field for it
		// Reply "not found" rather than BadRequest, which a third-party client may read as "this server cannot filter".
		// It would then filter locally, and silently find nothing, because only the server understands index names.
		return errNoIndex
	}
	return err
}

// subscribeToStream pushes the new events of a stream to the client. If the gRPC call is interrupted and we open a new
// one, the new call resumes after the last event that was pushed.
func (r *request) subscribeToStream(ctx context.Context, stream string, resolve bool) error {
	var last int64
	f := &feed{stream: stream}
	f.open = func(ctx context.Context) (c *call, err error) {
		if !r.subscription.confirmed {
			c, last, err = r.subscribeToEnd(ctx, stream, resolve)
			f.end.Store(last)
			return c, err
		}
		if last == messages.DeletedNumber {
			return nil, errDeleted
		}

		after := inStream(stream, last, readFlags{resolveLinks: resolve})
		if last < 0 {
			after.GetStream().From = &rpcpb.ReadRequest_Stream_Start{}
		}
		return r.awaitConfirmation(r.openRead(ctx, after, subscribing))
	}

	f.push = func() bool {
		number := r.got.Event.Original().Number
		if r.got.Content == rpc.HasEvent && number-1 > last && number != messages.DeletedNumber && r.keepsSubscription() {
			last = r.closeGap(ctx, stream, resolve, last, number)
		}

		switch {
		case r.got.Content != rpc.HasEvent || number <= last:
		case number > last+1 && number != messages.DeletedNumber:
			// The node has skipped events. End the gRPC call, so that the client fetches them with a read.
			return false
		default:
			last = number
			f.end.Store(last)
			r.pushEvent()
		}
		return true
	}

	err := r.follow(ctx, f)
	// Check whether the last event was the special one that marks the stream as deleted. We cannot rely on err for
	// that: if the stream's name is non-ASCII, the server aborts the call without giving a reason.
	if last == messages.DeletedNumber {
		// Wait for a third-party client to unsubscribe, because it does not expect the server to end a subscription. It
		// already knows that the stream was deleted.
		if r.keepsSubscription() {
			<-ctx.Done()
		}
		return errDeleted
	}
	return err
}

// subscribeToEnd subscribes to a stream's new events, and confirms that to the client with the last event number. The
// caller must close c.
func (r *request) subscribeToEnd(ctx context.Context, stream string, resolve bool) (c *call, last int64, err error) {
	c, err = r.subscribeFromEnd(ctx, inStream(stream, -1, readFlags{resolveLinks: resolve}))
	switch kind, _ := kindOf(err); {
	case kind == deleted:
		last = messages.DeletedNumber
	case err != nil:
		return nil, -1, err
	case r.usesNamedEnd():
		last = r.got.Number
	default:
		// Look up the number only after the confirmation, or an event written in between would be missed.
		last, err = r.lastNumber(ctx, stream)
		if err != nil {
			c.close()
			return nil, -1, err
		}
	}

	r.confirm(messages.SubscriptionConfirmation, &pb.SubscriptionConfirmation{
		LastCommitPosition: new(int64(-1)),
		LastEventNumber:    &last,
	})
	return c, last, err
}

// subscribeToAll pushes new events from $all to the client, plus the server's progress markers if there is a filter.
func (r *request) subscribeToAll(ctx context.Context, resolve bool, filter *rpcpb.Filter, indexName string) error {
	if err := r.checkIndex(indexName); err != nil {
		return err
	}

	// next is the log position from which the client still needs events. We resume there after an interruption, and
	// skip anything earlier. The initial value is only a placeholder until we have subscribed.
	next := endOfAll
	f := new(feed)
	if indexName != "" {
		f.index = filter
	}
	f.open = func(ctx context.Context) (*call, error) {
		// The end that a node names can be an event that $all hides. The client's filtered pages get past that, see
		// knownLogEnd. Other pages would end before it, which looks like a node that lags.
		if filter != nil && f.index == nil && r.usesNamedEnd() && !r.subscription.confirmed {
			c, err := r.subscribeFromEnd(ctx, filtered(inAll(endOfAll, readFlags{resolveLinks: resolve}), filter))
			if err != nil {
				return nil, err
			}

			end := Position{Commit: r.got.Commit, Prepare: r.got.Prepare}
			r.recordLogEnd(end)
			next = r.confirmAll(f, end, end)
			return c, nil
		}

		start, logEnd, err := r.startOfSubscription(ctx, f, next)
		if err != nil {
			return nil, err
		}

		c, err := r.awaitConfirmation(r.openRead(ctx, afterEvent(start, resolve, filter), subscribing))
		if err == nil && !r.subscription.confirmed {
			next = r.confirmAll(f, start, logEnd)
		}
		return c, err
	}

	f.push = func() bool {
		switch got := &r.got; {
		case got.Content == rpc.HasEvent && !r.position().Before(next):
			next = r.position().Marker()
			f.end.Store(r.position().Commit)
			r.pushEvent()
		case got.Content == rpc.HasCheckpoint:
			after, ok := r.afterCheckpoint()
			if !ok || !next.Before(after) {
				break
			}
			next = after
			// The checkpoint points to an actual event if its two log offsets are equal. Otherwise it only shows
			// progress.
			isEvent := got.Commit == got.Prepare
			if isEvent {
				f.end.Store(got.Commit)
			}
			// Forward a checkpoint that points to no event only to this library's client. The server sends those while
			// it scans old events, and third-party clients would not understand them.
			if isEvent || r.cfg.OwnClient {
				r.pushFrame(messages.CheckpointReached, func(b []byte) []byte {
					return wire.AppendInt(wire.AppendInt(b, 1, got.Commit), 2, got.Prepare)
				})
			}
		}
		return true
	}

	return r.follow(ctx, f)
}

// confirmAll confirms a subscription to $all that starts after the event at start, or at the beginning for (-1, -1).
// It returns the position from which the client needs events.
func (r *request) confirmAll(f *feed, start, logEnd Position) (next Position) {
	f.end.Store(start.Commit)
	r.confirm(messages.SubscriptionConfirmation, &pb.SubscriptionConfirmation{LastCommitPosition: &logEnd.Commit})

	if start == endOfAll {
		return Position{}
	}
	return start.Marker()
}

// startOfSubscription returns the log position after which a subscription to the whole log should start. For a new
// subscription, that is the newest readable event. After a reconnect, it is where the subscription left off.
func (r *request) startOfSubscription(ctx context.Context, f *feed, next Position) (start, logEnd Position, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()

	if r.subscription.confirmed { // the subscription was interrupted, so resume where it left off
		start, err = r.startFor(ctx, next)
		return start, endOfAll, err
	}

	// Start after the last event. If we subscribe to an index, use the last event of the index, which may lag behind
	// the log. Say the index is at 90 and the log at 100. Starting at 100 would lose the events in between.
	start, err = r.lastOf(ctx, f.index)
	if err != nil || f.index == nil {
		return start, start, err
	}
	logEnd, err = r.lastOf(ctx, nil) // also fetch the end of the whole log, which we must report to the client
	return start, logEnd, err
}
