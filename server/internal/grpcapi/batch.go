package grpcapi

import (
	"bufio"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/held"
)

// These limits bound the memory of one BatchAppend call.
const (
	// When any of these three limits is reached, the call stops reading requests until it has sent some replies.
	maxBatchAppends = 1024       // number of unanswered appends
	maxBatchBytes   = 4 << 20    // total size of unanswered appends; the last append may exceed it
	maxBatchReplies = held.Block // size of unsent replies, estimated by the stream names that they hold

	maxBatchUnfinished = 64              // how many appends may be waiting for their final part
	batchPartTimeout   = 2 * time.Second // how long an unfinished append may wait for its next part
	maxBatchID         = 64              // the maximum size of an encoded correlation ID
)

// batch holds the state of a BatchAppend call, in which a client streams many independent appends.
//
// A background goroutine receives the appends and submits them in order. The node's writer queues each result, and the
// handler's goroutine sends the replies.
type batch struct {
	*call
	names       messages.Names // used only by the receiving goroutine
	needsLeader bool

	wake chan struct{} // wakes the handler when a reply is ready or an append starts waiting for a part
	sent chan struct{} // wakes the receiving goroutine when replies have been sent

	mu         sync.Mutex
	done       []*batchWrite // the appends whose replies are ready to be sent
	doneBytes  int           // the size of those unsent replies, estimated by their stream names
	appends    int           // the number of submitted or rejected appends that are still unanswered
	bytes      int           // the total size of the unanswered appends
	unfinished map[uuid.UUID]*batchWrite
}

// batchWrite is one append within a BatchAppend call. It implements core.Requester to receive its result.
type batchWrite struct {
	draft
	batch     *batch
	id        []byte // the encoded correlation ID, which the reply repeats
	idSpace   [24]byte
	rejection *rpc.Status   // set if the append was rejected before it was submitted
	timeout   time.Duration // how long to wait for each further part of the append
	due       time.Time     // the append times out if its next part has not arrived by then
}

func (w *batchWrite) Reply(_ *core.Origin, outcome *core.Outcome) {
	w.setOutcome(outcome)
	w.batch.mu.Lock()
	defer w.batch.mu.Unlock()
	w.batch.queueReply(w)
}

func (w *batchWrite) Flush()           { wake.Up(w.batch.wake) }
func (w *batchWrite) BodyReleased(int) {}

// queueReply queues the reply to a completed append. The caller must hold b.mu.
func (b *batch) queueReply(w *batchWrite) {
	b.done = append(b.done, w)
	b.doneBytes += len(w.stream)
}

// batchAppend handles the BatchAppend method. After the client stops sending, it keeps running until every submitted
// append has been answered.
func (c *call) batchAppend() error {
	c.body = bufio.NewReaderSize(c.body, 16<<10)
	b := &batch{
		call:        c,
		needsLeader: c.requiresLeader(),
		wake:        make(chan struct{}, 1),
		sent:        make(chan struct{}, 1),
		unfinished:  make(map[uuid.UUID]*batchWrite),
	}
	received := c.receiveInBackground(b.receiveAll)

	timer := time.NewTimer(batchPartTimeout)
	defer timer.Stop()

	var cause error
	var done []*batchWrite
	for {
		var due time.Time
		done, due = b.takeDone(done[:0])
		left, err := b.sendReplies(done)
		switch {
		case err != nil:
			return err
		case left == 0 && received == nil:
			return cause
		case !due.IsZero():
			timer.Reset(time.Until(due))
		}

		select {
		case <-b.wake:
		case <-timer.C:
		case cause = <-received:
			received = nil
		case <-c.ctx.Done():
			return c.ctx.Err()
		case <-c.shuttingDown:
			return errShuttingDown
		}
	}
}

// takeDone removes and returns the appends that are ready to be answered, including any that have just timed out. due
// is the time of the next timeout, or zero. The batch reuses spare as its new, empty queue.
func (b *batch) takeDone(spare []*batchWrite) (done []*batchWrite, due time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()

	for id, w := range b.unfinished {
		if time.Until(w.due) <= 0 {
			delete(b.unfinished, id)
			b.reject(w, errBatchTimeout)
		} else if due.IsZero() || w.due.Before(due) {
			due = w.due
		}
	}

	done = b.done
	b.done = spare
	b.doneBytes = 0
	return done, due
}

// reject fails an append that has not been submitted, and queues its error reply. The caller must hold b.mu.
func (b *batch) reject(w *batchWrite, status *rpc.Status) {
	w.discard(b.call)
	w.rejection = status
	w.size = 0
	b.appends++
	b.queueReply(w)
}

// sendReplies sends a reply for each append in done, and returns the number of appends that are still unanswered.
func (b *batch) sendReplies(done []*batchWrite) (unanswered int, err error) {
	size := 0
	for _, w := range done {
		reply := rpc.BatchReply{EncodedID: w.id, Stream: w.stream, Error: w.encodedError(), Written: w.written()}
		if len(b.out) > held.Block {
			if err := b.flush(); err != nil {
				return 0, err
			}
		}
		b.out = rpc.EndMessage(reply.AppendTo(rpc.BeginMessage(b.out)), len(b.out))
		size += w.size
	}
	clear(done)

	b.mu.Lock()
	b.appends -= len(done)
	b.bytes -= size
	unanswered = b.appends
	b.mu.Unlock()

	if len(done) == 0 {
		return unanswered, nil
	}
	wake.Up(b.sent)
	return unanswered, b.flush()
}

// receiveAll reads and processes requests until the client stops sending or an error ends the call. It then rejects any
// append whose final part is missing.
func (b *batch) receiveAll() error {
	defer func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		for id, w := range b.unfinished {
			delete(b.unfinished, id)
			b.reject(w, errBatchUnfinished)
		}
	}()

	var m rpc.BatchRequest
	for {
		if err := b.waitForCapacity(); err != nil {
			return err
		}

		encoded, err := b.nextRequest()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}

		if err := m.Decode(encoded); err != nil {
			return undecodable(err)
		}
		if err := b.receivePart(&m); err != nil {
			return err
		}
	}
}

// waitForCapacity blocks while too many appends are unanswered, or they use too much memory. This slows down a client
// that sends faster than it reads.
func (b *batch) waitForCapacity() error {
	for {
		b.mu.Lock()
		full := b.appends >= maxBatchAppends || b.bytes >= maxBatchBytes || b.doneBytes >= maxBatchReplies
		b.mu.Unlock()
		if !full {
			return nil
		}

		b.releaseRequest()
		select {
		case <-b.sent:
		case <-b.ctx.Done():
			return b.ctx.Err()
		}
	}
}

// receivePart processes one request, which starts or continues an append. A returned error ends the whole call, whereas
// a problem with just this append is reported in its reply.
func (b *batch) receivePart(m *rpc.BatchRequest) error {
	b.mu.Lock()
	w := b.unfinished[m.ID]
	delete(b.unfinished, m.ID)
	others := len(b.unfinished)
	b.mu.Unlock()

	var status *rpc.Status
	switch {
	case w != nil:
	case m.HasOptions:
		w, status = b.beginWrite(m)
	case m.ID == uuid.UUID{}:
		return errBatchID
	default:
		return nil // ignore the remaining parts of an append that was already rejected
	}

	var err error
	if status == nil {
		status, err = b.addEvents(w, m)
	}

	switch {
	case status != nil || err != nil:
	case m.Final:
		if err = b.checkAcceptsWrites(b.needsLeader); errors.Is(err, errNotReady) {
			status, err = errNotReady, nil
		}
	case others >= maxBatchUnfinished:
		status = invalidRequest("The call has %d unfinished appends. Send their final parts first.", others)
	default:
		status = w.reserveMemory(b.call)
	}
	if err != nil {
		w.discard(b.call)
		return err
	}

	b.dispatch(w, m, status)
	return nil
}

// dispatch decides what happens to an append after each request message, since one append may span several. It rejects
// the append if rejection is set. Otherwise, it submits the append if m is its last message, or waits for more.
func (b *batch) dispatch(w *batchWrite, m *rpc.BatchRequest, rejection *rpc.Status) {
	b.mu.Lock()
	switch {
	case rejection != nil:
		b.reject(w, rejection)
	case !m.Final:
		w.due = time.Now().Add(w.timeout)
		b.unfinished[m.ID] = w
	default:
		b.appends++
		b.bytes += w.size
	}
	b.mu.Unlock()

	if rejection == nil && m.Final {
		w.submit(b.call, w)
	} else {
		wake.Up(b.wake)
	}
}

// beginWrite starts a new append, given the first of the request messages that carry it. If the message's options are
// invalid, it also returns the error status to reply with.
func (b *batch) beginWrite(m *rpc.BatchRequest) (*batchWrite, *rpc.Status) {
	w := &batchWrite{batch: b, timeout: partTimeout(&m.Options)}
	if len(m.EncodedID) <= maxBatchID {
		w.id = append(w.idSpace[:0], m.EncodedID...)
	}

	status := w.begin(b.call, &m.Options, &b.names, access.Write)
	switch {
	case status != nil:
	case w.id == nil || m.ID == uuid.UUID{}:
		status = errBatchID
	case w.timeout <= 0:
		status = errBatchTimeout
	}
	return w, status
}

// addEvents adds the events in request m to the append w. A returned status fails only this append, whereas a returned
// error ends the whole call.
func (b *batch) addEvents(w *batchWrite, m *rpc.BatchRequest) (*rpc.Status, error) {
	var e rpc.ProposedEvent
	for {
		if ok, err := m.NextEvent(&e, &b.names); !ok {
			return nil, undecodable(err)
		}
		if status := w.add(b.call, &e); status != nil {
			return status, nil
		}
	}
}

// partTimeout returns how long an append may wait for its next part. The result is zero or negative if the client's
// deadline has already passed.
func partTimeout(o *rpc.WriteOptions) time.Duration {
	const far = 1 << 33 // clamping to this many seconds keeps a time.Duration from overflowing
	seconds := min(max(o.Seconds, -far), far)
	switch {
	case o.HasDeadline:
		return min(time.Until(time.Unix(seconds, int64(o.Nanos))), batchPartTimeout)
	case o.HasTimeout:
		return min(time.Duration(seconds)*time.Second+time.Duration(o.Nanos), batchPartTimeout)
	}
	return batchPartTimeout
}
