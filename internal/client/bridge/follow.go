package bridge

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
)

// A subscription outlives the gRPC call that carries it. When a proxy ends the call, we open another that continues
// after the last event, and the client notices nothing. We do the same after an HTTP/2 GOAWAY, or if the call stays
// silent although there are new events.
//
// If the new calls fail too, we drop the subscription, and this library's client resubscribes with backoff. We also
// serve clients written with other libraries. Those would not resubscribe, so foreign.go has other rules for them.

// feed holds the callbacks that differ between kinds of subscription, and the state that survives a reconnect.
type feed struct {
	stream string        // "" for $all
	index  *rpcpb.Filter // set if the subscription is to a secondary index

	// open starts the subscription's gRPC call, and waits for the server to accept it. It runs again for each
	// reconnect, but confirms the subscription to the client only the first time.
	open func(context.Context) (*call, error)
	// push handles one message from the server, usually by forwarding it to the client. It returns false to abort the
	// gRPC call.
	push func() bool

	// end is the stream's last event number as far as we know, or a log position for $all. If the subscription goes
	// silent, we ask the server for the current value. A different answer suggests that the gRPC call is stuck.
	end atomic.Int64
	// silenceTimeout is how long the gRPC call may be silent before we check whether it is stuck. It doubles each time
	// we replace a call that seemed stuck, and goes back to its initial value when an event arrives.
	silenceTimeout time.Duration
}

const (
	// A gRPC call counts as failed if it delivered no event and lasted less than minCallAge. After maxFailures in a row
	// we drop the subscription, which leaves it to the client to retry with backoff.
	minCallAge  = time.Second
	maxFailures = 3
	// silenceTime is how long a subscription may be silent before we suspect that it is stuck, and reconnect if the
	// stream has new events. That can be a false alarm, because the new events may not match the filter or may have
	// gone to other consumers. So each reconnect that brings no events doubles the wait, up to maxSilenceTime.
	silenceTime    = 20 * time.Second
	maxSilenceTime = 5 * time.Minute
	// checkShare limits how often we check whether a silent subscription is stuck: we pause at least 10 times as long
	// as the last check took. A check can download a large event, and must not use up the bandwidth of a slow network.
	checkShare = 10
	// deliveryTime is how long we wait for a subscription to deliver an event that a separate read has already found.
	deliveryTime = 2 * time.Second
)

var (
	// ErrSilent cancels a call that has stopped responding. The client may retry the request.
	ErrSilent = interruption(rpc.DeadlineExceeded, "the call stopped responding")
	errMoved  = interruption(rpc.Canceled, "the server or a proxy closed the call's connection")
)

// follow serves a subscription, and replaces its gRPC call after each failure that allows resuming.
func (r *request) follow(ctx context.Context, f *feed) error {
	f.silenceTimeout = silenceTime
	s, failures := r.subscription, 0
	for {
		pushed := s.pushed.Load()
		age, err := r.followCall(ctx, f)
		failures++
		if age >= minCallAge || s.pushed.Load() != pushed {
			failures = 0
		}
		if ctx.Err() != nil || s.leaving.Load() || !s.confirmed || !r.resumes(ctx, f, err, failures) {
			return err
		}
		if pause.For(ctx, time.Duration(failures)*probePause) != nil {
			return err
		}
	}
}

// resumes reports whether to reconnect a subscription after err. failures counts the gRPC calls that failed in a row.
func (r *request) resumes(ctx context.Context, f *feed, err error, failures int) bool {
	resumes := IsInterrupted(err) && failures < maxFailures
	if r.keepsSubscription() {
		resumes = r.cfg.Foreign.Resumes(ctx, f.stream, err, failures)
	}
	if !resumes && f.end.Load() != messages.DeletedNumber {
		r.warn(ctx, "subscription dropped", f.stream, err)
	}
	return resumes
}

// followCall serves a subscription for the lifetime of one gRPC call. age is how long that call lasted, counted from
// the moment when the node accepted the subscription.
func (r *request) followCall(ctx context.Context, f *feed) (age time.Duration, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	late := time.AfterFunc(r.cfg.Timeout, func() { cancel(ErrSilent) })
	// Disable the timeout if this is the first attempt to subscribe. The client then applies its own timeout.
	if !r.subscription.confirmed {
		late.Stop()
	}
	c, err := f.open(ctx)
	late.Stop()
	if err != nil {
		return 0, err
	}

	startedAt, guarded := time.Now(), make(chan struct{})
	r.goroutines.Go(func() {
		defer close(guarded)
		cancel(r.guard(ctx, f, c))
	})

	err = r.forward(c, f.push)
	r.subscription.consumer.leave()
	c.close()
	cancel(nil)
	<-guarded // wait for the goroutine above, because it uses f.silenceTimeout without a lock

	if errors.Is(err, errMoved) {
		return max(time.Since(startedAt), minCallAge), err
	}
	return time.Since(startedAt), err
}

// guard watches the gRPC call that carries a subscription. It returns an error when we must reconnect, because the call
// seems to have missed events or its connection got an HTTP/2 GOAWAY. It returns nil when ctx is done.
func (r *request) guard(ctx context.Context, f *feed, c *call) error {
	s, checkedAt := r.subscription, r.now()
	pushed := s.pushed.Load()
	var rest time.Duration // is the minimum time between two checks for missed events
	for {
		if s.pushed.Load() != pushed {
			f.silenceTimeout = silenceTime
		}

		// Add jitter, so that subscriptions that started together do not all check for missed events at once.
		if wait := max(f.silenceTimeout, rest) - r.since(max(checkedAt, c.lastReceivedAt.Load())); wait > silenceTime/4 {
			select {
			case <-time.After(min(wait, silenceTime) - rand.N(silenceTime/4)):
				continue
			case <-ctx.Done():
				return nil
			case <-c.link.gone:
				return r.leaveConnection(ctx)
			}
		}

		startedAt := r.now()
		if r.hasMissedEvents(ctx, f, c) {
			f.silenceTimeout = min(2*f.silenceTimeout, maxSilenceTime)
			r.requestProbe()
			return ErrSilent
		}
		checkedAt = r.now()
		rest = min(checkShare*r.since(startedAt), maxSilenceTime)
	}
}

// hasMissedEvents checks whether a subscription's gRPC call, which has received nothing for a while, is stuck. It
// returns true if a separate read finds new events in the stream and the call still receives nothing.
func (r *request) hasMissedEvents(ctx context.Context, f *feed, c *call) bool {
	// Don't reconnect while the client is handling a message. The server would resend it, and count a failed attempt.
	if r.subscription.consumer.keepAlive() {
		return false
	}

	lastReceivedAt := c.lastReceivedAt.Load()
	end, found := r.endOf(ctx, f)
	if !found || end == f.end.Load() || pause.For(ctx, deliveryTime) != nil || c.lastReceivedAt.Load() != lastReceivedAt {
		return false
	}
	f.end.Store(end)
	return true
}

// endOf asks the server how far the subscribed stream has grown, so that the caller can notice new events. The result
// is the last event number or, for $all, the last log position. For an index, it is that of the first new event, if
// any.
func (r *request) endOf(ctx context.Context, f *feed) (end int64, found bool) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()

	reader := &request{Bridge: r.Bridge, sender: r.sender} // another goroutine may be using r
	// For a secondary index, fetch the first new event rather than the last. Either one shows that there are new
	// events, but finding the last is slow, because the server has to sort all entries.
	if f.index != nil {
		next, err := reader.nextInIndex(ctx, f.index, f.end.Load())
		return next, err == nil
	}
	if f.stream == "" {
		last, err := reader.lastOf(ctx, nil)
		return last.Commit, err == nil
	}
	found, _ = reader.readLast(ctx, f.stream) // after an error, the next check tries again
	return reader.got.Number, found
}

// leaveConnection moves a subscription off a connection that the server is closing (HTTP/2 GOAWAY). It first waits for
// the client to ack its messages. It then returns errMoved, which triggers a reconnect, or nil if ctx is done first.
func (r *request) leaveConnection(ctx context.Context) error {
	// Wait before reconnecting. Otherwise, a proxy that answers every gRPC call with GOAWAY would cause a tight loop.
	if pause.For(ctx, probePause) != nil || r.subscription.consumer.finish(ctx) != nil {
		return nil //nolint:nilerr // the call has ended
	}
	return errMoved
}
