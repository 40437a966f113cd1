// Package admission limits what a client has in flight, and knows which operations a shutdown must wait for. An
// operation collects what it needs in a [Permit], and releases that when it ends.
package admission

import (
	"context"
	"errors"
	"math"
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// ErrQueueFull means that a caller would have to wait, but too many are waiting already.
var ErrQueueFull = errors.New("too many waiting calls")

// PageWindow is how many bytes of pages may be on their way. Over TCP, servers close a connection when a reply is due
// while more than 10 MiB wait to be sent on it.
const PageWindow = 8 << 20

// Limits holds the limits of one client. It is safe for concurrent use.
type Limits struct {
	Waiting WaitLimit

	draining   atomic.Bool
	admitted   limiter // counts the operations that Drain waits for, and limits nothing
	inFlight   limiter // limits the operations in flight
	bytes      limiter // limits the bytes of the appends in flight
	pages      limiter // limits the bytes of the pages that are requested but not yet received
	largeReads limiter
}

// NewLimits returns limits of which nothing is used. maxWaiting is -1 for any number.
func NewLimits(maxInFlight, maxBytes, maxWaiting int) *Limits {
	unlimited := &WaitLimit{max: -1}
	l := new(Limits)
	l.Waiting.max = int64(maxWaiting)
	l.admitted = limiter{max: math.MaxInt64}
	l.inFlight = limiter{max: int64(maxInFlight), waitLimit: &l.Waiting}
	l.bytes = limiter{max: int64(maxBytes), waitLimit: &l.Waiting}
	l.pages = limiter{max: PageWindow, waitLimit: unlimited}
	l.largeReads = limiter{max: 1, waitLimit: unlimited}
	return l
}

// Usage returns how many slots and bytes of appends are taken, and how many callers wait.
func (l *Limits) Usage() (slots, bytes, waiting int64) {
	return l.inFlight.used.Load(), l.bytes.used.Load(), l.Waiting.n.Load()
}

// Drain admits no more operations, and waits until the others have ended or ctx is done.
func (l *Limits) Drain(ctx context.Context) error {
	l.draining.Store(true)
	if err := l.admitted.waitUntilUnused(ctx); err != nil {
		return err
	}
	return l.inFlight.waitUntilUnused(ctx) // the request for a page can outlast its operation
}

// IsDraining reports whether Drain was called.
func (l *Limits) IsDraining() bool { return l.draining.Load() }

// EnterLargeRead waits until no other caller reads a large record to check a history. All readers do that after a
// reconnect, so a few large records would otherwise break each new connection. Call done after the read.
func (l *Limits) EnterLargeRead(ctx context.Context) (done func(), err error) {
	if err := l.largeReads.acquire(ctx, 1); err != nil {
		return nil, slotError(ctx, err)
	}
	return func() { l.largeReads.release(1) }, nil
}

// slotError converts an error of limiter.acquire for the caller. It keeps ErrQueueFull, and otherwise returns the error
// of ctx.
func slotError(ctx context.Context, err error) error {
	if errors.Is(err, ErrQueueFull) {
		return err
	}
	return pause.ContextError(ctx, nil)
}
