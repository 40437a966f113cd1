package transport

import (
	"cmp"
	"context"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// Page adjusts the size of a page of events between attempts. The transport calls it while holding the call's lock, and
// never after the call is abandoned, so it may modify the request.
type Page interface {
	// Shrink is called when an attempt has ended without a reply. It reports whether the next one asks for fewer events.
	Shrink(cause error) bool
	// Repeat is called with the size of the reply. If it returns true, the request is resent.
	Repeat(size int) bool
}

// page has the additional fields of a call that reads a page of events.
type page struct {
	Page
	buffer []byte // optional memory for the body of the reply
	room   int64  // what the call has taken with EnterPage
}

// Page marks the call as a request for a page of events. buffer is optional memory for the body of the reply, which the
// caller must not use until the call is settled. The call releases room, the bytes that the caller reserved with
// EnterPage.
func (c *Call) Page(p Page, buffer []byte, room int64) { c.page = page{p, buffer, room} }

// shrinkPage reports whether the next attempt asks for fewer events.
func (c *Call) shrinkPage(cause error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.abandoned && c.page.Page != nil && c.page.Shrink(cause)
}

// repeatsPage reports whether a reply is of no use to the caller.
func (c *Call) repeatsPage(size int) bool {
	if c.page.Page == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.abandoned && c.page.Repeat(size)
}

// pendingPageBytes is how many bytes of pages may be on their way. Over TCP, servers close a connection when a reply is due
// while more than 10 MiB wait to be sent on it.
const pendingPageBytes = 8 << 20

// EnterPage waits until a page of n bytes may be in flight, and reserves those bytes.
func (t *Transport) EnterPage(ctx context.Context, n int64) error {
	return slotError(ctx, t.pages.acquire(ctx, n))
}

// TryEnterPage is EnterPage without waiting.
func (t *Transport) TryEnterPage(n int64) bool { return t.pages.tryAcquire(n) }

// LeavePage releases the bytes of EnterPage, unless they were handed to a call.
func (t *Transport) LeavePage(n int64) {
	if n > 0 {
		t.pages.release(n)
	}
}

// Took returns how long a settled call for a page has taken.
func (c *Call) Took() time.Duration { return c.took }

// Obstacle returns why a call that is not settled has no reply yet, or nil if nothing has failed.
func (c *Call) Obstacle() error { return cmp.Or(c.lastFailure(), c.t.disconnectCause()) }

// Notify sends a request that has no reply on the present connection, if there is one.
func (t *Transport) Notify(r messages.Request) {
	if live := t.live.Load(); live != nil {
		_ = live.Send(live.NextTicket(), r, nil) // it fails only if the connection has ended
	}
}

// Connection returns a number that grows when the client loses its connection, and before it uses a new one.
func (t *Transport) Connection() int64 { return t.connection.Load() }
