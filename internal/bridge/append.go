package bridge

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/rpc"
	"github.com/goeventstore/eventstore/messages"
)

const (
	// maxMessage is the largest request that a server takes. A larger one ends the whole call.
	maxMessage = 16<<20 - 10_000
	// partSize is how many bytes of events a part of an append has at most, unless it has only one event.
	partSize = 256 << 10
	// partOverhead is at least what a part needs beside its events and the name of its stream.
	partOverhead = 80
	// fieldHead is at least what an event needs in a part beside its own fields.
	fieldHead = 5
	// maxPending is how many appends of a call may wait for their replies.
	maxPending = 16 << 10
	// maxBatchCalls is the number of calls from which the bridge closes those that are idle.
	maxBatchCalls = 32
	// batchLifetime is the age from which an idle call is replaced. A server checks credentials only when a call begins,
	// and the new call also has the newest token.
	batchLifetime = time.Minute
)

// batchCall is a call of BatchAppend. It has all appends of one sender, because a server keeps their order only within
// a call.
type batchCall struct {
	b        *Bridge
	sender   sender
	requests *queue
	cancel   context.CancelFunc
	begun    time.Time
	room     chan struct{} // has room for one value, which tells the read loop that pending has become smaller

	mu      sync.Mutex // guards the fields below
	last    uint64     // the number of the last append; it is the correlation id over gRPC
	pending map[uint64]pendingAppend
	ended   bool
	refusal error // why the node has ended the call, if the client has not been told yet
}

type pendingAppend struct {
	id     messages.ID
	events int64
}

// appendEvents adds an append to the call of its sender.
func (b *Bridge) appendEvents(f *messages.Frame) error {
	m := &b.loop.append
	defer func() { // the events refer to the frame, which may be large
		if clear(m.Events); cap(m.Events) > maxPending {
			m.Events = nil
		}
	}()
	if err := m.Decode(f.Body, &b.loop.names); err != nil {
		return err
	}
	authorization, err := b.authorizationOf(f)
	if err != nil {
		return err
	}
	first := rpc.BatchPart{Stream: m.Stream, Number: m.Expected, Timeout: b.cfg.Timeout}
	if first.Expect, err = expectationOf(m.Expected); err != nil {
		return err
	}
	if err := checkEvents(m); err != nil {
		return err
	}
	c, number, err := b.enterBatch(sender{authorization: authorization, needsLeader: m.RequireLeader}, pendingAppend{f.ID, int64(len(m.Events))})
	if err != nil {
		return err
	}
	first.ID = correlationID(number)
	c.requests.add(func(out []byte) []byte { return appendParts(out, first, m.Events) })
	b.announce(c.requests)
	return nil
}

// correlationID returns the id of an append. Servers refuse the zero id, and number is never 0.
func correlationID(number uint64) (id uuid.UUID) {
	binary.BigEndian.PutUint64(id[8:], number)
	return id
}

// The expected versions of the TCP protocol that are no event numbers.
const (
	expectNoStream = -1
	expectAny      = -2
	expectExists   = -4
)

func expectationOf(version int64) (rpc.Expectation, error) {
	switch {
	case version >= 0:
		return rpc.ExpectNumber, nil
	case version == expectNoStream:
		return rpc.ExpectNoStream, nil
	case version == expectAny:
		return rpc.ExpectAny, nil
	case version == expectExists:
		return rpc.ExpectExists, nil
	}
	return 0, fmt.Errorf("the expected version %d is not valid", version)
}

// checkEvents returns an error if a server would fail on a part of the append. A part that is too large ends the call,
// and with it the appends of other callers. After an invalid event in the first part, a server replies with BadRequest,
// and still stores the later parts.
func checkEvents(m *messages.Append) error {
	largest, total, invalid := 0, 0, -1
	for i := range m.Events {
		e := &m.Events[i]
		size := rpc.ProposedSize(e)
		largest, total = max(largest, size, len(e.Data)+len(e.Metadata)+2*len(e.Type)), total+size+fieldHead
		if e.ID == uuid.Nil || e.Type == "" {
			invalid = i
		}
	}
	if size := max(largest, partSize) + len(m.Stream) + partOverhead; size > maxMessage {
		return fmt.Errorf("%san event and the name of its stream need %d bytes, and gRPC allows %d", TooLarge, size, maxMessage)
	}
	if invalid >= 0 && total > partSize { // a server refuses an append with one part properly
		return fmt.Errorf("event %d of the append has no id or no type", invalid)
	}
	return nil
}

// appendParts appends the requests for an append. part has the fields of the first one.
func appendParts(out []byte, part rpc.BatchPart, events []messages.NewEvent) []byte {
	for ; !part.Final; part.Expect = 0 {
		n := min(1, len(events))
		for size := 0; n < len(events); n++ {
			if size += rpc.ProposedSize(&events[n-1]) + fieldHead; size+rpc.ProposedSize(&events[n]) > partSize {
				break
			}
		}
		part.Events, part.Final, events = events[:n], n == len(events), events[n:]
		out = rpc.EndMessage(part.AppendTo(rpc.BeginMessage(out)), len(out))
	}
	return out
}

// enterBatch makes an append pending in the call of its sender, and returns its number there. It waits while the call
// is full.
func (b *Bridge) enterBatch(s sender, a pendingAppend) (c *batchCall, number uint64, err error) {
	for c = b.loop.batches[s]; ; c = b.beginBatch(s, c) {
		if c == nil {
			continue
		}
		if err := c.requests.waitForRoom(b.ctx); err != nil {
			return nil, 0, err
		}
		if number, err := c.enter(a); number > 0 || err != nil {
			return c, number, err
		}
	}
}

// enter returns 0 if the call takes no more appends.
func (c *batchCall) enter(a pendingAppend) (number uint64, err error) {
	c.mu.Lock()
	for len(c.pending) >= maxPending {
		c.mu.Unlock()
		c.requests.announce()
		select {
		case <-c.room:
		case <-c.b.ctx.Done():
			return 0, errNoReply
		}
		c.mu.Lock()
	}
	defer c.mu.Unlock()
	if c.b.ctx.Err() != nil {
		return 0, errNoReply
	}
	if c.ended || len(c.pending) == 0 && c.last > 0 && time.Since(c.begun) > batchLifetime {
		return 0, nil
	}
	if c.last++; c.last == 1 { // only now, so that the call cannot end without this append
		ctx, cancel := context.WithCancel(c.b.ctx)
		c.cancel = cancel
		c.b.goroutines.Go(func() { c.run(ctx) })
	}
	c.pending[c.last] = a
	return c.last, nil
}

// beginBatch returns a new call for a sender. previous is its last call, or nil.
func (b *Bridge) beginBatch(s sender, previous *batchCall) *batchCall {
	c := &batchCall{b: b, sender: s, requests: newQueue(), begun: time.Now(), room: make(chan struct{}, 1), pending: make(map[uint64]pendingAppend)}
	if previous != nil {
		_, c.refusal = previous.closeIfIdle()
	}
	if len(b.loop.batches) >= maxBatchCalls {
		maps.DeleteFunc(b.loop.batches, func(_ sender, other *batchCall) bool {
			idle, _ := other.closeIfIdle()
			return idle
		})
	}
	b.loop.batches[s] = c
	return c
}

// closeIfIdle ends a call that has no pending append. It also returns the field refusal.
func (c *batchCall) closeIfIdle() (idle bool, refusal error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if idle = len(c.pending) == 0; idle && c.cancel != nil {
		c.cancel()
	}
	return idle, c.refusal
}

// run makes the call, and gives each append its reply.
func (c *batchCall) run(ctx context.Context) {
	err := c.checkNode(ctx)
	refused := err != nil // the node has stored none of the pending appends
	if err == nil {
		var replies *call
		if replies, err = c.b.openTwoWay(ctx, c.sender, methodBatch, c.requests); err == nil {
			err = c.receive(replies)
		} else if kind, _ := kindOf(err); kind == unauthenticated {
			refused = true
		}
	}
	kind, _ := kindOf(err)
	c.mu.Lock()
	pending := c.pending
	// A node that ends the call may have stored the earlier appends, and does not say which one it has refused. It has
	// not read the last one.
	_, hasLast := pending[c.last]
	refused = refused || kind == tooLarge && len(pending) == 1 && hasLast
	if c.ended, c.pending, c.refusal = true, nil, nil; !refused && (kind == notLeader || kind == notReady || kind == busy) {
		c.refusal = err
	}
	c.cancel()
	c.mu.Unlock()
	_ = c.requests.Close()
	c.signalRoom()
	reply := messages.Request(failedAppend(messages.CommitTimeout, fmt.Sprintf("the call has ended: %v", err)))
	if refused && kind != noStatus {
		reply = refusalOf(err)
	}
	var out []byte
	for _, number := range slices.Sorted(maps.Keys(pending)) {
		out, _ = messages.AppendFrame(out, pending[number].id, nil, reply) // it is small, and has no field that can be wrong
	}
	if c.b.ctx.Err() == nil { // otherwise the client learns the cause from the end of its connection
		c.b.send(out)
	}
}

// LeaderQuestion is the stream that a client reads to find out whether its node is the leader. It does not exist, and
// its name has no $, so that the read costs little and needs no special right.
const LeaderQuestion = "leader-question"

// checkNode returns an error if the node will not take appends. It asks before an append is sent, because only then it
// is certain that none was stored.
func (c *batchCall) checkNode(ctx context.Context) error {
	c.mu.Lock()
	refusal := c.refusal
	c.mu.Unlock()
	if !c.sender.needsLeader {
		return refusal
	}
	ctx, cancel := context.WithTimeout(ctx, c.b.cfg.Timeout)
	defer cancel()
	r := &request{Bridge: c.b, sender: c.sender}
	_, err := r.readOne(ctx, LeaderQuestion, -1, false, nil)
	switch kind, _ := kindOf(err); kind {
	case noStatus, unauthenticated, notLeader, notReady, busy:
		return err
	default: // the user may not read, for example
		return refusal
	}
}

func (c *batchCall) signalRoom() {
	select {
	case c.room <- struct{}{}:
	default:
	}
}

// receive passes on the replies until the call ends. After "not ready" it ends the call when no append is pending. Until
// then a leader that resigns completes the earlier appends, and a client that got no replies would repeat them.
func (c *batchCall) receive(replies *call) error {
	defer replies.close()
	var out []byte
	defer func() { c.b.send(out) }()
	var m rpc.BatchResult
	var unavailable error
	for unavailable == nil || !c.endIfIdle(unavailable) {
		if !replies.ready() && len(out) > 0 {
			c.b.send(out)
			c.signalRoom()
			out = emptied(out, maxKept)
		}
		encoded, err := replies.next()
		if err != nil {
			return err
		}
		if err := m.Decode(encoded); err != nil {
			return replies.lost(err)
		}
		var failure messages.Request
		if !m.HasWritten {
			if failure, err = failureOf(m.Error); err != nil {
				unavailable = err
			}
		}
		out = c.appendReply(out, &m, failure)
	}
	return unavailable
}

// endIfIdle makes a call without pending appends take no more. The next append gets the refusal.
func (c *batchCall) endIfIdle(refusal error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.pending) == 0 {
		c.ended, c.refusal = true, refusal
	}
	return c.ended
}

// appendReply ends an append, and appends its frame. failure is nil if it has succeeded.
func (c *batchCall) appendReply(out []byte, m *rpc.BatchResult, failure messages.Request) []byte {
	number := binary.BigEndian.Uint64(m.ID[8:])
	c.mu.Lock()
	a, ok := c.pending[number]
	delete(c.pending, number)
	c.mu.Unlock()
	switch {
	case !ok: // a server may reply to each part of an append that it refuses
		return out
	case failure != nil:
		out, _ = messages.AppendFrame(out, a.id, nil, failure) // it is small, and has no field that can be wrong
		return out
	}
	w := &m.Written
	done := messages.AppendCompleted{
		First: max(w.Last-a.events+1, 0), Last: w.Last, HasPosition: true, Commit: w.Commit, Prepare: w.Prepare, HasCurrent: true,
	}
	start := len(out)
	out, _ = done.AppendTo(messages.AppendFrameStart(out, messages.WriteEventsCompleted, a.id, nil))
	out, _ = messages.EndFrame(out, start)
	return out
}
