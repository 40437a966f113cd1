// Package timing has the time limits that several parts of a listener share, and the contexts that cancel their work.
//
// Every wait of a listener returns when its context is done. So nothing but WhileOpen checks whether the client is
// closed. Work that must outlast its context, such as the last save, always has a time limit.
package timing

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
)

// Limits and intervals.
const (
	// LastSave is how long the save at the end of a session may take. A transaction that has begun by then has the same
	// time, and a save between two attempts of an event has at least as much.
	LastSave = 5 * time.Second
	// Hang is how long a handler, a save or a consumer may block before that is reported.
	Hang = time.Minute
	// ResetCheck is how often an idle listener with transactions looks whether another process has reset it.
	ResetCheck = time.Second
	// PassOthers is the longest time between two saves of a checkpoint that has only passed events that the listener
	// does not select. Such a save records no work, but the next session reads fewer events. Where a removal would end
	// the listener, see Settings.PassAfter.
	PassOthers = 30 * time.Second
	// StableAfter is how long a subscription must last to count as stable. When a stable one fails, the backoff starts
	// over.
	StableAfter = 10 * time.Second

	// HandoverPeriod is how long other instances get to try, once one has found that it cannot keep up or handle an event.
	HandoverPeriod = 10 * time.Minute

	// FirstPoll and LastPoll are the shortest and the longest pause between two looks at the store or the server.
	FirstPoll = 5 * time.Millisecond
	LastPoll  = 200 * time.Millisecond

	// FollowerLag is how long a listener waits for a record that a follower of a cluster may not have yet.
	FollowerLag = 10 * time.Second
	// ElectionLag replaces FollowerLag where giving up would stop a listener on a follower; see Settings.LagLimit.
	ElectionLag = time.Minute
	// FollowerPoll is the longest pause between two reads of a record that a follower may not have yet.
	FollowerPoll = time.Second
)

// LeasePoll returns how often a standby looks at a lease. The interval is capped, or an instance with a long
// Config.LeaseTTL would miss the moment in which an instance with the default offers the lease.
func LeasePoll(ttl time.Duration) time.Duration {
	return min(max(ttl/10, time.Millisecond), longestLeasePoll)
}

// LeaseOffer returns how long an instance leaves a lease free, so that each standby has looked at it. That includes a
// standby with the default Config.LeaseTTL, unless ttl is as short as in a test.
func LeaseOffer(ttl time.Duration) time.Duration {
	return max(ttl/8, min(ttl/2, longestLeasePoll*5/4))
}

const longestLeasePoll = 1500 * time.Millisecond

// WhileOpen calls work with a context that is also canceled when the client is closed. The error then matches
// eventstore.ErrClosed.
func WhileOpen(ctx context.Context, c *eventstore.Client, work func(context.Context) error) error {
	open, cancel := context.WithCancel(ctx)
	isClosed := false
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for state := range c.Watch(open) {
			isClosed = state.Phase == eventstore.Closed
		}
		cancel()
	})
	defer watcher.Wait()
	defer cancel() // deferred, so that the watcher also stops if work panics

	err := work(open)
	wasCanceled := open.Err() != nil
	cancel()
	watcher.Wait()

	switch {
	case !wasCanceled || !isClosed || errors.Is(err, eventstore.ErrClosed):
		return err
	case UnlessCanceled(open, err) == nil:
		return eventstore.ErrClosed
	}
	return fmt.Errorf("%w: %w", eventstore.ErrClosed, err)
}

// WithGrace returns a context that is canceled d after ctx is done, or at once if the cause is a lost lease.
func WithGrace(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if !errkind.HasLostLease(ctx) {
			_ = pause.For(longer, d)
		}
		cancel(context.Cause(ctx))
	})
	return longer, func() {
		stop()
		cancel(context.Canceled)
	}
}

// UnlessCanceled returns err, or nil if ctx is done and has caused err, so that Run then stops without an error. This
// includes a connection that was lost at that moment. err can come from another context than ctx, for example when a
// pause has canceled one before the deadline of the other.
func UnlessCanceled(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil {
		return err
	}

	for _, cause := range []error{context.Canceled, context.DeadlineExceeded, eventstore.ErrConnectionLost} {
		if errors.Is(err, cause) {
			return nil
		}
	}
	return err
}

// Await waits for a channel, or returns the error of ctx.
func Await(ctx context.Context, changed <-chan struct{}) error {
	select {
	case <-changed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
