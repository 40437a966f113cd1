package bridge

import (
	"context"
	"log/slog"

	"github.com/goeventstore/eventstore/messages"
)

// Foreign serves what differs for third-party clients, which expect exactly the replies of a TCP server. The gateway
// implements it. Each bridge needs its own.
type Foreign interface {
	// AdmitRead runs in the read loop for each read of a page or an event. It waits until there is capacity for the
	// read, and returns false if ctx is done first.
	AdmitRead(ctx context.Context) bool
	// ServeRead replies to a read that was admitted. It runs in a goroutine of its own.
	ServeRead(ctx context.Context, r Reader)
	// Resumes reports whether a subscription to a stream or $all gets a new call after err. failures is the number of
	// consecutive failed calls.
	Resumes(ctx context.Context, stream string, err error, failures int) bool
	// CloseGap is called when a subscription to a stream has skipped the events between last and next. It pushes those
	// that can still be read, and returns how far it has come.
	CloseGap(ctx context.Context, r Reader, stream string, resolve bool, last, next int64) int64
	// Warn logs a warning about a stream, which is "" for $all.
	Warn(ctx context.Context, message, stream string, attributes ...slog.Attr)
}

// Close shuts down the bridge. Serve returns cause, unless the bridge has shut down before.
func (b *Bridge) Close(cause error) { b.fail(cause) }

// HasCapacityFor reports whether a command would leave the bridge with at most limit subscriptions. It first waits for
// the frames that are being sent, because a subscription that has ended keeps its memory until its last frame is sent.
func (b *Bridge) HasCapacityFor(c messages.Command, limit int) bool {
	if commands[c].lasting == nil {
		return true
	}

	b.writeLock <- struct{}{}
	<-b.writeLock

	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.subscriptions) < limit
}

// keepsSubscription reports whether the client expects this subscription to last until it unsubscribes. Third-party
// clients do, because a real server never drops an established subscription to a stream or $all. If we sent them
// SubscriptionDropped, they would mistake it for the reply to an unsubscribe request.
func (r *request) keepsSubscription() bool {
	return r.cfg.Foreign != nil && r.subscription.confirmed && r.command != messages.ConnectToPersistentSubscription
}

// closeGap sends a subscriber the events that the node skipped, if they still exist. After a jump from event 5 to 9,
// say, it reads 6 to 8. It returns the event number up to which the gap was filled. Only third-party clients need this,
// because this library's client reads missing events itself.
func (r *request) closeGap(ctx context.Context, stream string, resolve bool, last, next int64) int64 {
	r.send(r.out)
	r.out = r.out[:0]
	// Read the missing events with a separate request. r still holds an unsent event, which a read would overwrite.
	reader := &request{Bridge: r.Bridge, sender: r.sender, id: r.id, subscription: r.subscription}
	return r.cfg.Foreign.CloseGap(ctx, Reader{reader}, stream, resolve, last, next)
}

// warn logs a subscription's error, but only for third-party clients. This library's client does its own logging.
func (b *Bridge) warn(ctx context.Context, message, stream string, err error) {
	if b.cfg.Foreign != nil {
		b.cfg.Foreign.Warn(ctx, message, stream, slog.Any("err", err))
	}
}
