package conn

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/messages"
)

// Waiter receives the replies to a request. The connection calls its methods one at a time, from its own goroutines and
// with no lock held. They must not block.
type Waiter interface {
	// Reply is called with a reply. The body is valid only during the call.
	Reply(command messages.Command, body []byte)
	// End is the last call, made when no more replies will come. The error is ErrTimeout or the reason why the
	// connection ended.
	End(err error)
}

// Patient is a [Waiter] that can extend its timeout while its request has not been written yet.
type Patient interface {
	Waiter
	// Unsent is called when the timeout expires. If it returns true, the request keeps waiting. Otherwise End is
	// called, unless a reply has arrived. Unsent may be called concurrently with Reply.
	Unsent(k Ticket, err *UnsentError) bool
}

// Many is a [Waiter] for [Conn.Open] that receives all frames that arrived together in one call.
type Many interface {
	Waiter
	// Replies is called instead of Reply. The frames are valid only during the call.
	Replies(frames []messages.Frame)
}

// UnsentError is the [ErrTimeout] of a request that has not been fully written because the network or the server is
// slow.
type UnsentError struct {
	Size  int64 // size of the request in bytes
	Left  int64 // bytes of the request that are not written yet
	Ahead int64 // bytes of other requests that must be written first
}

// Error reports how much of the request has not been written.
func (e *UnsentError) Error() string {
	s := fmt.Sprintf("%v: %d of the request's %d bytes were still to be written", ErrTimeout, e.Left, e.Size)
	if e.Ahead > 0 {
		s += fmt.Sprintf(", behind %d bytes of other requests", e.Ahead)
	}
	return s
}

// Unwrap returns ErrTimeout.
func (e *UnsentError) Unwrap() error { return ErrTimeout }

// SlowError is the [ErrTimeout] of a request during which a lot of data arrived, so that its reply may only have been
// slow.
type SlowError struct {
	Received int64 // bytes that arrived since the request was queued
}

// If at least slowBytes bytes arrived while a request was waiting, we blame its timeout on a busy connection.
const slowBytes = 16 << 10

// Error returns how many bytes arrived.
func (e *SlowError) Error() string {
	return fmt.Sprintf("%v, and %d bytes arrived meanwhile", ErrTimeout, e.Received)
}

// Unwrap returns ErrTimeout.
func (e *SlowError) Unwrap() error { return ErrTimeout }

// CutError is the error of a request whose reply had partly arrived when the connection ended. It wraps the cause. The
// reply may have been too large, because a server closes a connection when too much data is waiting to be sent on it.
type CutError struct {
	Size int // size of the whole reply in bytes
	err  error
}

// Error returns the text of the cause.
func (e *CutError) Error() string { return e.err.Error() }

// Unwrap returns the cause.
func (e *CutError) Unwrap() error { return e.err }

// Ticket identifies a request of one connection.
type Ticket uint64

// mode says how long a request stays registered for replies.
type mode uint8

const (
	timed    mode = iota // the request is registered until its first reply, or until Config.Timeout expires
	untimed              // the request is registered until its first reply, however long that takes
	exchange             // the request is registered for any number of replies, until Conn.Forget is called
)

// identifyTicket is the request number of the first request on a connection. If we have dialed an HTTP port by mistake,
// the server says nothing until it sees the end of a line. So this number's bytes are CR LF pairs. They provoke an
// immediate HTTP error, from which Dial can explain the mistake.
const identifyTicket Ticket = 0x0a0d0a0d0a0d0a0d

// table tracks the requests in flight, so that a reply can be matched to its request by correlation ID. Requests are
// numbered in sequence, and the number is part of the ID. Request n is normally in slots[n%len(slots)], so finding it
// needs no hashing.
type table struct {
	prefix   [8]byte           // the first half of each correlation ID of this connection
	last     atomic.Uint64     // the most recently issued request number
	slots    []entry           // the length is a power of two
	overflow map[Ticket]*entry // requests whose slot is occupied by an older request
	calls    int               // number of requests that expect a single reply
}

// entry is a request in flight, or a free slot.
type entry struct {
	waiter    Waiter // receives the reply; nil in a free slot
	ticket    Ticket
	deadline  time.Duration // when the request times out, measured from Conn.epoch; 0 without a timeout
	endOffset int64         // the request counts as written once Conn.written reaches this offset
	received  int64         // is how many bytes the connection had received when this request was queued
	size      int32         // size of the request's frame in bytes
	mode      mode
	unsent    bool // the timeout was extended because we had not finished sending the request
}

const (
	minSlots = 64
	maxSlots = 4096
)

func newTable() table {
	return table{slots: make([]entry, minSlots), overflow: make(map[Ticket]*entry)}
}

// id returns the correlation ID for a ticket (request number).
func (t *table) id(k Ticket) (id messages.ID) {
	copy(id[:8], t.prefix[:])
	binary.LittleEndian.PutUint64(id[8:], uint64(k))
	return id
}

// ticket extracts the request number from a correlation ID. It returns false if this connection did not issue the ID.
func (t *table) ticket(id messages.ID) (Ticket, bool) {
	return Ticket(binary.LittleEndian.Uint64(id[8:])), [8]byte(id[:8]) == t.prefix
}

func (t *table) slot(k Ticket) *entry { return &t.slots[uint64(k)%uint64(len(t.slots))] }

// find returns the request with ticket k, or nil if it is not in flight.
func (t *table) find(k Ticket) *entry {
	if e := t.slot(k); e.ticket == k && e.waiter != nil {
		return e
	}
	return t.overflow[k]
}

func (t *table) add(e entry) {
	slot := t.slot(e.ticket)
	for slot.waiter != nil {
		// The slot is taken. We normally grow the table, but use the overflow map if that cannot help: the table is at
		// its limit, or the slot holds a long-lived request, which new requests would hit again at any table size.
		if len(t.slots) == maxSlots || slot.mode == exchange {
			slot = new(entry)
			t.overflow[e.ticket] = slot
			break
		}
		t.grow()
		slot = t.slot(e.ticket)
	}

	*slot = e
	if e.mode != exchange {
		t.calls++
	}
}

func (t *table) grow() {
	before := t.slots
	t.slots = make([]entry, 2*len(before))
	for i := range before {
		if e := &before[i]; e.waiter != nil {
			*t.slot(e.ticket) = *e
		}
	}
}

func (t *table) remove(e *entry) {
	if e.mode != exchange {
		t.calls--
	}
	if e != t.slot(e.ticket) {
		delete(t.overflow, e.ticket)
	}
	*e = entry{}
}

// all iterates over the requests in flight, in no particular order.
func (t *table) all() iter.Seq[*entry] {
	return func(yield func(*entry) bool) {
		for i := range t.slots {
			if e := &t.slots[i]; e.waiter != nil && !yield(e) {
				return
			}
		}
		for _, e := range t.overflow {
			if !yield(e) {
				return
			}
		}
	}
}

// due returns the requests that have timed out, ordered by deadline. It also returns when to check again, which is
// normally the next deadline. The argument named before is an upper limit for that time.
//
// It scans the whole table, but it rarely runs: as long as replies are prompt, the next deadline is far off.
func (t *table) due(now, before time.Duration) (due []Ticket, next time.Duration) {
	next = before
	var overdue []entry
	entries := 0
	for e := range t.all() {
		entries++
		switch {
		case e.mode != timed:
		case e.deadline <= now:
			overdue = append(overdue, *e)
		default:
			next = min(next, e.deadline)
		}
	}

	slices.SortFunc(overdue, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.deadline, b.deadline), cmp.Compare(a.ticket, b.ticket))
	})
	for i := range overdue {
		due = append(due, overdue[i].ticket)
	}

	// Wait at least 1 ms per 1,000 entries before the next scan. Otherwise, during a burst of timeouts, we would scan
	// the whole table once for each of them.
	return due, min(before, max(next, now+time.Duration(entries/1000)*time.Millisecond))
}

// expire handles a request whose deadline has passed. It returns the request's reply handler and the timeout error to
// pass to it, or nil, nil if there is nothing to report.
func (t *table) expire(k Ticket, now, more time.Duration, written, received int64, isHeld bool) (w Waiter, cause error) {
	e := t.find(k)
	if e == nil {
		return nil, nil // for example, the reply has just arrived
	}

	w = e.waiter
	left := e.endOffset - written
	if isHeld { // the request is still queued in our gRPC layer, so none of it has reached the server
		left = int64(e.size)
	}

	// Extend the deadline of a request that we are still sending, if its handler allows that by implementing Patient.
	// The handler gets an UnsentError with the progress so far, and can decide whether to keep waiting.
	_, canExtend := w.(Patient)
	needsMoreTime := left > 0 || e.unsent
	if canExtend && needsMoreTime {
		e.deadline = now + more
		e.unsent = left > 0
		if left > 0 {
			return w, &UnsentError{Size: int64(e.size), Left: min(left, int64(e.size)), Ahead: max(left-int64(e.size), 0)}
		}
		return nil, nil // we have only just finished sending, so give the server a full timeout to reply
	}

	cause = ErrTimeout
	if n := received - e.received; n >= slowBytes {
		cause = &SlowError{n}
	}
	t.remove(e)
	return w, cause
}

// takeAll empties the table and returns each request's Waiter, oldest request first.
func (t *table) takeAll() []Waiter {
	all := slices.SortedFunc(t.all(), func(a, b *entry) int { return cmp.Compare(a.ticket, b.ticket) })
	waiters := make([]Waiter, len(all))
	for i := range all {
		waiters[i] = all[i].waiter
	}

	clear(t.slots)
	clear(t.overflow)
	return waiters
}

// NextTicket returns a new ticket. Taking the ticket before sending the request lets the caller call [Conn.Forget]
// before the first reply arrives.
func (c *Conn) NextTicket() Ticket { return Ticket(c.table.last.Add(1)) }

// Call sends r and passes its single reply to w, or [ErrTimeout] if none arrives within [Config.Timeout]. If wait is
// true, there is no timeout. The credentials come from [messages.AppendCredentials] and may be nil.
//
// If Call returns an error, because the connection has ended or r cannot be encoded, nothing was sent and w is not
// called.
func (c *Conn) Call(k Ticket, r messages.Request, credentials []byte, w Waiter, wait bool) error {
	if wait {
		return c.start(k, r, credentials, w, untimed)
	}
	return c.start(k, r, credentials, w, timed)
}

// Open starts an exchange: it sends r and passes every frame with the same correlation ID to w until [Conn.Forget] is
// called. It returns the same errors as [Conn.Call].
func (c *Conn) Open(k Ticket, r messages.Request, credentials []byte, w Waiter) error {
	return c.start(k, r, credentials, w, exchange)
}

// Send sends r with the correlation ID of an open exchange.
func (c *Conn) Send(k Ticket, r messages.Request, credentials []byte) error {
	if err := c.Queue(k, r, credentials); err != nil {
		return err
	}
	c.Flush()
	return nil
}

// Queue is like [Conn.Send], but the request may not be written until the caller calls [Conn.Flush].
func (c *Conn) Queue(k Ticket, r messages.Request, credentials []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.cause != nil {
		return c.cause
	}
	_, err := c.out.append(c.table.id(k), credentials, r)
	return err
}

// Forget removes the waiter of a request and reports whether it was still registered. If it was, the waiter gets no
// further calls, apart from one that the connection is already making. Otherwise Reply or End may still be called,
// because the connection removes a waiter before its last call.
func (c *Conn) Forget(k Ticket) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	e := c.table.find(k)
	if e == nil {
		return false
	}
	c.table.remove(e)
	return true
}

// sendTime returns the start time for the timeout of a newly queued request. Requests that are written together share
// one timestamp, because reading the clock costs as much as encoding a small request. The caller must hold c.mu.
func (c *Conn) sendTime() time.Duration {
	if c.out.busy || c.out.sendTime == 0 {
		c.out.sendTime = c.now()
	}
	return c.out.sendTime
}

// start queues a request and registers the Waiter for its reply. It does both under one lock, so that the read loop
// cannot look up the reply's Waiter before it is registered.
func (c *Conn) start(k Ticket, r messages.Request, credentials []byte, w Waiter, m mode) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.cause != nil {
		return c.cause
	}

	size, err := c.out.append(c.table.id(k), credentials, r)
	if err != nil {
		return err
	}
	wake.Up(c.out.wake)

	// Compute the deadline only now that queuing has succeeded. sendTime reuses one clock reading until the next socket
	// write. After a failure, no write would follow, so a later request would get that old time and expire early.
	var deadline time.Duration
	if m == timed {
		deadline = c.sendTime() + c.cfg.Timeout
	}

	c.table.add(entry{
		waiter:    w,
		ticket:    k,
		deadline:  deadline,
		endOffset: c.out.total,
		received:  c.received.Load(),
		size:      int32(size),
		mode:      m,
	})
	return nil
}
