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

// A subscription outlives its gRPC calls. When a proxy ends the call, the bridge opens another one that continues after
// the last event, and the client notices nothing. The bridge replaces the call itself after a GOAWAY, and when it is
// silent although the stream has new events. If the new calls fail, the client gets SubscriptionDropped, and subscribes
// again with its own pauses. foreign.go has what differs for the clients of the gateway.

// feed has what differs between the kinds of subscriptions.
type feed struct {
	stream string        // "" for $all
	index  *rpcpb.Filter // selects an index of $all, or nil

	// open begins a call and waits for its confirmation. The first time, it also confirms to the client.
	open func(context.Context) (*call, error)
	// push adds the frame for the reply in request.got, if there is one. It returns false to end the subscription.
	push func() bool

	// end is where the stream ends if the call has missed nothing: an event number, or a commit position of $all.
	end atomic.Int64
	// patience is how long a call that has had no event yet may be silent. Only follow and its guard use it, in turn.
	patience time.Duration
}

const (
	// A call has failed if it has had no event, and has lasted less than minCallAge. The bridge gives up after maxFailures in
	// a row, so that it needs no backoff of its own.
	minCallAge  = time.Second
	maxFailures = 3
	// silenceTime is how long a call may be silent before the bridge looks at the end of its stream. The time doubles up to
	// maxSilenceTime while new calls get no events either, because a filter or other consumers may take all of them.
	silenceTime    = 20 * time.Second
	maxSilenceTime = 5 * time.Minute
	// checkShare keeps a slow link free for other calls. Looking at the end of $all downloads its last event, which may be
	// large, so the next look comes only after so many times the duration of this one.
	checkShare = 10
	// deliveryTime is how long an event that a read has found may take to arrive in the call.
	deliveryTime = 2 * time.Second
)

var (
	// ErrSilent ends a call that the client may repeat.
	ErrSilent = interruption(rpc.DeadlineExceeded, "the call stopped responding")
	errMoved  = interruption(rpc.Canceled, "the server or a proxy closed the call's connection")
)

// follow serves a subscription until it ends.
func (r *request) follow(ctx context.Context, f *feed) error {
	f.patience = silenceTime
	for s, failures := r.subscription, 0; ; {
		pushed := s.pushed.Load()
		age, err := r.followCall(ctx, f)
		failures++
		if age >= minCallAge || s.pushed.Load() != pushed {
			failures = 0
		}
		if ctx.Err() != nil || s.leaving.Load() || !s.confirmed || !r.resumes(ctx, f, err, failures) ||
			pause.For(ctx, time.Duration(failures)*probePause) != nil {
			return err
		}
	}
}

// resumes reports whether a subscription gets another call after an error, and so many failed calls in a row.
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

// followCall serves a subscription with one call. age is how long the call was open after the node had confirmed it.
func (r *request) followCall(ctx context.Context, f *feed) (age time.Duration, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	late := time.AfterFunc(r.cfg.Timeout, func() { cancel(ErrSilent) })
	if !r.subscription.confirmed { // the client has a timeout of its own, and unsubscribes
		late.Stop()
	}
	c, err := f.open(ctx)
	late.Stop()
	if err != nil {
		return 0, err
	}
	begun, guarded := time.Now(), make(chan struct{})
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
		return max(time.Since(begun), minCallAge), err
	}
	return time.Since(begun), err
}

// guard returns why a call must be replaced, or nil when ctx ends.
func (r *request) guard(ctx context.Context, f *feed, c *call) error {
	s, checkedAt := r.subscription, r.now()
	pushed := s.pushed.Load()
	var rest time.Duration // after the last check
	for {
		if s.pushed.Load() != pushed {
			f.patience = silenceTime
		}
		// The jitter spreads the reads of subscriptions that began together.
		if wait := max(f.patience, rest) - r.since(max(checkedAt, c.heardAt.Load())); wait > silenceTime/4 {
			select {
			case <-time.After(min(wait, silenceTime) - rand.N(silenceTime/4)):
				continue
			case <-ctx.Done():
				return nil
			case <-c.link.gone:
				return r.leaveConnection(ctx)
			}
		}
		begun := r.now()
		if r.hasMissedEvents(ctx, f, c) {
			f.patience = min(2*f.patience, maxSilenceTime)
			r.requestProbe()
			return ErrSilent
		}
		checkedAt = r.now()
		rest = min(checkShare*r.since(begun), maxSilenceTime)
	}
}

// hasMissedEvents reports whether the stream of a silent call has moved on.
func (r *request) hasMissedEvents(ctx context.Context, f *feed, c *call) bool {
	if r.subscription.consumer.keepAlive() {
		return false
	}
	heardAt := c.heardAt.Load()
	end, found := r.endOf(ctx, f)
	if !found || end == f.end.Load() || pause.For(ctx, deliveryTime) != nil || c.heardAt.Load() != heardAt {
		return false
	}
	f.end.Store(end)
	return true
}

// endOf returns the present value for feed.end. It can be called while another goroutine serves r.
func (r *request) endOf(ctx context.Context, f *feed) (end int64, found bool) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	reader := &request{Bridge: r.Bridge, sender: r.sender}
	if f.index != nil { // a node sorts the whole index to find its last event, and any later one shows that the call is stuck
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

// leaveConnection returns errMoved when a call may leave a connection that has had a GOAWAY, or nil when ctx ends.
func (r *request) leaveConnection(ctx context.Context) error {
	if pause.For(ctx, probePause) != nil || r.subscription.consumer.finish(ctx) != nil { // a proxy may send GOAWAY for each call
		return nil //nolint:nilerr // the call has ended
	}
	return errMoved
}
