package grpcapi

import (
	"bufio"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/held"
)

// Limits of a call of BatchAppend. At the first three the call takes no more requests until replies have left.
const (
	maxBatchAppends = 1024       // appends whose replies are not sent
	maxBatchBytes   = 4 << 20    // their sizes; the last one may exceed it
	maxBatchReplies = held.Block // the stream names in replies that are ready

	maxBatchUnfinished = 64              // appends whose final part is missing
	batchPartTimeout   = 2 * time.Second // how long such an append waits for its next part
	maxBatchID         = 64              // the size of an encoded correlation id
)

// batch is a call of BatchAppend. A second goroutine receives the appends and submits them in their order. The writer
// puts them into done, and the goroutine of the call sends their replies.
type batch struct {
	*call
	names       messages.Names // only for the goroutine that receives
	needsLeader bool

	wake chan struct{} // tells the goroutine of the call that done or unfinished has changed
	sent chan struct{} // tells the goroutine that receives that replies have left

	mu         sync.Mutex
	done       []*batchWrite // those whose replies are ready
	doneBytes  int           // see maxBatchReplies
	appends    int           // see maxBatchAppends
	bytes      int           // see maxBatchBytes
	unfinished map[uuid.UUID]*batchWrite
}

// batchWrite is an append of a batch. It implements core.Requester.
type batchWrite struct {
	draft
	batch   *batch
	id      []byte // the encoded correlation id
	idSpace [24]byte
	refusal *rpc.Status   // why the writer has not got it
	timeout time.Duration // for each further part
	due     time.Time     // of the next part
}

func (w *batchWrite) Reply(_ *core.Origin, outcome *core.Outcome) {
	w.answered(outcome)
	w.batch.mu.Lock()
	defer w.batch.mu.Unlock()
	w.batch.ready(w)
}

func (w *batchWrite) Flush()           { core.Signal(w.batch.wake) }
func (w *batchWrite) BodyReleased(int) {}

// ready queues the reply to an append. The caller has the lock.
func (b *batch) ready(w *batchWrite) {
	b.done = append(b.done, w)
	b.doneBytes += len(w.stream)
}

// batchAppend serves BatchAppend. When the requests end, it still replies to the appends that the writer has.
func (c *call) batchAppend() error {
	c.body = bufio.NewReaderSize(c.body, 16<<10)
	b := &batch{
		call: c, needsLeader: c.requiresLeader(), wake: make(chan struct{}, 1), sent: make(chan struct{}, 1),
		unfinished: make(map[uuid.UUID]*batchWrite),
	}
	received := c.receiveBeside(b.receiveAll)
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
		case <-c.ending:
			return errShuttingDown
		}
	}
}

// takeDone returns the appends whose replies are ready, and when the next unfinished one times out. It keeps spare for
// the next appends.
func (b *batch) takeDone(spare []*batchWrite) (done []*batchWrite, due time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, w := range b.unfinished {
		if time.Until(w.due) <= 0 {
			delete(b.unfinished, id)
			b.refuse(w, errBatchTimeout)
		} else if due.IsZero() || w.due.Before(due) {
			due = w.due
		}
	}
	done, b.done, b.doneBytes = b.done, spare, 0
	return done, due
}

// refuse ends an append that the writer has not got. The caller has the lock.
func (b *batch) refuse(w *batchWrite, status *rpc.Status) {
	w.discard(b.call)
	w.refusal, w.size = status, 0
	b.appends++
	b.ready(w)
}

// sendReplies sends the replies to appends, and returns how many others have none yet.
func (b *batch) sendReplies(done []*batchWrite) (left int, err error) {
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
	left = b.appends
	b.mu.Unlock()
	if len(done) == 0 {
		return left, nil
	}
	core.Signal(b.sent)
	return left, b.flush()
}

// receiveAll receives requests until they end, or until the whole call has to end.
func (b *batch) receiveAll() error {
	defer func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		for id, w := range b.unfinished {
			delete(b.unfinished, id)
			b.refuse(w, errBatchUnfinished)
		}
	}()
	var m rpc.BatchRequest
	for {
		if err := b.waitForRoom(); err != nil {
			return err
		}
		encoded, err := b.next()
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

// waitForRoom waits until the call is below its limits.
func (b *batch) waitForRoom() error {
	for {
		b.mu.Lock()
		full := b.appends >= maxBatchAppends || b.bytes >= maxBatchBytes || b.doneBytes >= maxBatchReplies
		b.mu.Unlock()
		if !full {
			return nil
		}
		b.forget()
		select {
		case <-b.sent:
		case <-b.ctx.Done():
			return b.ctx.Err()
		}
	}
}

// receivePart handles a request. An error ends the whole call.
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
		return nil // it is a further part of an append that was refused
	}
	var err error
	if status == nil {
		status, err = b.addEvents(w, m)
	}
	switch {
	case status != nil || err != nil:
	case m.Final:
		if err = b.takesWrites(b.needsLeader); errors.Is(err, errNotReady) {
			status, err = errNotReady, nil
		}
	case others >= maxBatchUnfinished:
		status = invalidRequest("The call has %d unfinished appends. Send their final parts first.", others)
	default:
		status = w.count(b.call)
	}
	if err != nil {
		w.discard(b.call)
		return err
	}
	b.pass(w, m, status)
	return nil
}

// pass refuses an append, keeps it until its next part, or submits it.
func (b *batch) pass(w *batchWrite, m *rpc.BatchRequest, refusal *rpc.Status) {
	b.mu.Lock()
	switch {
	case refusal != nil:
		b.refuse(w, refusal)
	case !m.Final:
		w.due, b.unfinished[m.ID] = time.Now().Add(w.timeout), w
	default:
		b.appends++
		b.bytes += w.size
	}
	b.mu.Unlock()
	if refusal == nil && m.Final {
		w.submit(b.call, w)
	} else {
		core.Signal(b.wake)
	}
}

// beginWrite begins an append with its first part.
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

// addEvents adds the events of a part. The status refuses the append, and the error ends the whole call.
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

// partTimeout returns how long an append waits for its next part. It is not positive if the time of the append is over.
func partTimeout(o *rpc.WriteOptions) time.Duration {
	const far = 1 << 33 // seconds that still fit into a duration
	seconds := min(max(o.Seconds, -far), far)
	switch {
	case o.HasDeadline:
		return min(time.Until(time.Unix(seconds, int64(o.Nanos))), batchPartTimeout)
	case o.HasTimeout:
		return min(time.Duration(seconds)*time.Second+time.Duration(o.Nanos), batchPartTimeout)
	}
	return batchPartTimeout
}
