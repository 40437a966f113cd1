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

// One subscription of the client may use several gRPC calls in turn. When a proxy ends the current call, the bridge
// opens another one that continues after the last event, and the client notices nothing. The bridge also replaces a
// call after a GOAWAY, or if the call delivers nothing although the stream has new events.
//
// If the replacement calls fail too, the bridge sends SubscriptionDropped. The client then resubscribes with backoff.
// Third-party clients, which connect through the gateway, are treated differently; see foreign.go.

// feed holds the callbacks and the state with which follow serves one kind of subscription.
type feed struct {
	stream string        // "" for $all
	index  *rpcpb.Filter // selects an index of $all, or nil

	// open starts a gRPC call and waits until the node has accepted the subscription. After the first such call, it
	// also tells the client that the subscription has started.
	open func(context.Context) (*call, error)
	// push adds the frame for the reply in request.got to request.out, if that reply needs a frame. It returns false to
	// stop the call with ErrEndedEarly.
	push func() bool

	// end is the latest point in the stream that the subscription knows of: an event number, or a commit position for
	// $all. If the stream has grown beyond it while the gRPC call delivered nothing, the call may have missed events.
	end atomic.Int64
	// silenceTimeout is how long a call may be silent before we check for missed events. It doubles when we replace a
	// silent call, and an event resets it to silenceTime. Only follow and guard use it, and never at the same time.
	silenceTimeout time.Duration
}

const (
	// A call counts as failed if it delivered no event and lasted less than minCallAge. The bridge gives up after
	// maxFailures in a row, so that it needs no backoff of its own.
	minCallAge  = time.Second
	maxFailures = 3
	// silenceTime is how long a call may be silent before we check whether its stream has new events. If replacement
	// calls get no events either, the time doubles up to maxSilenceTime. The silence may be normal: a filter may
	// exclude all events, or other consumers may get them.
	silenceTime    = 20 * time.Second
	maxSilenceTime = 5 * time.Minute
	// checkShare limits the bandwidth used to check whether a silent subscription has missed events. For $all, a check
	// downloads the last event, which may be large. So we pause checkShare times as long as the last check took.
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

// resumes reports whether a subscription gets a new call after err. failures is the number of consecutive failed calls.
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

// followCall serves a subscription for the lifetime of one gRPC call. age is how long the call was open after the node
// had confirmed it.
func (r *request) followCall(ctx context.Context, f *feed) (age time.Duration, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	late := time.AfterFunc(r.cfg.Timeout, func() { cancel(ErrSilent) })
	// Apply the timeout only when we reopen an established subscription. While a subscription is first being opened,
	// the client is waiting for our confirmation, and applies a timeout itself.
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
	<-guarded

	if errors.Is(err, errMoved) {
		return max(time.Since(startedAt), minCallAge), err
	}
	return time.Since(startedAt), err
}

// guard watches the call of a subscription. It returns an error when the call must be replaced, because it may have
// missed events or its connection got a GOAWAY. It returns nil when ctx is done.
func (r *request) guard(ctx context.Context, f *feed, c *call) error {
	s, checkedAt := r.subscription, r.now()
	pushed := s.pushed.Load()
	var rest time.Duration // the minimum pause after the previous check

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

// endOf asks the node where the subscribed stream ends now: at which event number, or at which commit position for
// $all. A result that differs from f.end, the last point that the subscription knows of, means that there are new
// events.
//
// Finding the end of a secondary index is expensive. So for an index, endOf returns the commit position of the first
// new event, or f.end if there is none. endOf can be called while another goroutine serves r.
func (r *request) endOf(ctx context.Context, f *feed) (end int64, found bool) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()

	reader := &request{Bridge: r.Bridge, sender: r.sender}
	// For an index, look for any event after f.end, which is enough to show that the call is stuck. Asking for the last
	// event would make the node sort the whole index.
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

// leaveConnection waits until a subscription can move off a connection that got a GOAWAY, and then returns errMoved. It
// returns nil if ctx is done first.
func (r *request) leaveConnection(ctx context.Context) error {
	// Pause first. A proxy may send a GOAWAY for each gRPC call, and we would then reconnect in a tight loop.
	if pause.For(ctx, probePause) != nil || r.subscription.consumer.finish(ctx) != nil {
		return nil //nolint:nilerr // the call has ended
	}
	return errMoved
}
