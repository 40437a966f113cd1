package tcp

import (
	"errors"
	"net"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// These constants limit the output queued for a slow client. Like EventStoreDB, we close the connection if a limit is
// already exceeded when another frame is to be sent.
const (
	maxPendingBytes  = 10 << 20
	maxPendingFrames = 50_000
	// maxPendingBytesV3 protects our memory when imitating versions before 4.1, which limit only the frame count.
	maxPendingBytesV3 = 512 << 20
	// sendPiece is the most bytes that go into one socket write in versions after 4.1. Splitting large output lets us
	// see how much of it is still unsent, so that a client that keeps reading is not disconnected as too slow.
	sendPiece = 256 << 10
)

const (
	chunkSize        = 32 << 10 // size of the buffers into which small frames are packed
	maxFreeChunks    = 4        // maximum number of small-frame buffers kept for reuse
	maxFreePageBytes = 2 << 20  // maximum total bytes of page buffers kept for reuse
	maxFreePageSize  = 1 << 20  // maximum size of a single page buffer kept for reuse
)

var errSlowReader = errors.New("the client is not reading its replies")

// output queues the data to be sent on a connection. Any goroutine may add to it, and only the session's write
// goroutine drains it. The mutex is never held during socket I/O, so a slow client cannot block other goroutines.
type output struct {
	// wake signals the write goroutine that there is data to send. It buffers one signal, senders never block, and it
	// is never closed.
	wake chan struct{}
	// quotaFreed wakes the read goroutine when part of the session's write quota is released. It buffers one signal,
	// senders never block, and it is never closed.
	quotaFreed chan struct{}

	maxBytes int
	unsent   atomic.Int64 // counts the bytes of the current batch not yet passed to the socket

	mu          sync.Mutex
	urgent      []byte   // holds heartbeat frames, which are written before everything else
	chunks      [][]byte // holds complete frames in the order in which they are sent
	open        bool     // true if more frames may be appended to the last chunk
	free        [][]byte
	pages       [][]byte // holds empty buffers for reuse by read replies
	pageBytes   int      // the total capacity of the reusable page buffers
	bytes       int      // counts the queued bytes, excluding the batch being written
	frames      int      // counts the queued frames, excluding the batch being written
	endCause    error    // if set, new frames are discarded and the session closes once the queue is written
	eventsFirst bool     // alternates to decide whether events or replies are written first
	confirmed   bool     // true while a subscription confirmation is queued
	dirty       dirtyQueue
	quota       writeQuota
}

func newOutput(generation core.Generation) *output {
	o := &output{wake: make(chan struct{}, 1), quotaFreed: make(chan struct{}, 1), maxBytes: maxPendingBytes}
	if generation < core.Generation41 {
		o.maxBytes = maxPendingBytesV3
	}
	return o
}

// send queues a copy of a frame. It fails if the client is so slow that too much output is already queued.
func (o *output) send(frame []byte) error {
	o.mu.Lock()
	err := o.add(frame)
	o.mu.Unlock()
	wake.Up(o.wake)
	return err
}

// sendOwned queues a frame without copying it. The caller must not use the slice afterward.
func (o *output) sendOwned(frame []byte) error {
	o.mu.Lock()
	err := o.addPending(len(frame))
	if err == nil && o.endCause == nil {
		o.chunks = append(o.chunks, frame)
		o.open = false
	}
	o.mu.Unlock()

	wake.Up(o.wake)
	return err
}

// newPage returns an empty buffer for a page of events, reusing an old buffer if possible. The caller must pass it to
// sendOwned or returnPage.
func (o *output) newPage() []byte {
	o.mu.Lock()
	defer o.mu.Unlock()

	n := len(o.pages)
	if n == 0 {
		return make([]byte, 0, 2*chunkSize)
	}
	b := o.pages[n-1]
	o.pages = o.pages[:n-1]
	o.pageBytes -= cap(b)
	return b
}

// returnPage releases a page buffer for reuse.
func (o *output) returnPage(b []byte) {
	o.mu.Lock()
	o.recycle(b)
	o.mu.Unlock()
}

// recycle keeps a buffer for reuse, unless it has the wrong size or enough are already kept. The caller holds o.mu.
func (o *output) recycle(b []byte) {
	switch {
	case cap(b) == chunkSize && len(o.free) < maxFreeChunks:
		o.free = append(o.free, b[:0])
	case cap(b) > chunkSize && cap(b) <= maxFreePageSize && o.pageBytes+cap(b) <= maxFreePageBytes:
		o.pages = append(o.pages, b[:0])
		o.pageBytes += cap(b)
	}
}

// sendUrgent queues a heartbeat frame, which has no body, ahead of all ordinary output.
func (o *output) sendUrgent(command messages.Command, id messages.ID) error {
	o.mu.Lock()
	err := o.addPending(0)
	if err == nil && o.endCause == nil {
		start := len(o.urgent)
		o.urgent = messages.AppendFrameStart(o.urgent, command, id, nil)
		o.urgent, _ = messages.EndFrame(o.urgent, start) // an empty frame cannot be too large
		o.bytes += len(o.urgent) - start
	}
	o.mu.Unlock()

	wake.Up(o.wake)
	return err
}

// finish queues the connection's final frame. Once that frame is written, the session closes with the given cause.
func (o *output) finish(frame []byte, cause error) {
	o.mu.Lock()
	_ = o.add(frame)
	if o.endCause == nil {
		o.endCause = cause
	}
	o.mu.Unlock()
	wake.Up(o.wake)
}

// add copies a frame to the end of the output queue. The caller holds o.mu.
func (o *output) add(frame []byte) error {
	if err := o.addPending(len(frame)); err != nil || o.endCause != nil {
		return err
	}

	last := len(o.chunks) - 1
	if !o.open || len(o.chunks[last])+len(frame) > cap(o.chunks[last]) {
		o.chunks = append(o.chunks, o.newChunk(len(frame)))
		o.open = true
		last++
	}
	o.chunks[last] = append(o.chunks[last], frame...)
	return nil
}

// addPending adds a frame to the totals of queued output. It fails if the client has fallen too far behind. As in
// EventStoreDB, only earlier output counts for this check, so one huge frame is allowed. The caller holds o.mu.
func (o *output) addPending(size int) error {
	if o.bytes+int(o.unsent.Load()) > o.maxBytes || o.frames > maxPendingFrames {
		return errSlowReader
	}
	o.bytes += size
	o.frames++
	return nil
}

// newChunk returns an empty buffer with a capacity of at least size bytes. The caller holds o.mu.
func (o *output) newChunk(size int) []byte {
	if n := len(o.free); n > 0 && size <= chunkSize {
		c := o.free[n-1]
		o.free = o.free[:n-1]
		return c
	}
	return make([]byte, 0, max(size, chunkSize))
}

// batch holds the output that the write goroutine sends to the socket in one pass.
type batch struct {
	urgent      []byte
	chunks      [][]byte
	events      []byte      // subscription events, encoded just before the write; about deliverLimit bytes at most
	eventsFirst bool        // true if subscription events are written before replies
	buffers     net.Buffers // lists all data of the batch in the order in which it is written
	rest        net.Buffers // the data that has not been written yet
	// dirty is how many subscriptions may add events to this batch: those that were waiting when it was started. Later
	// ones must wait for the next batch. Otherwise, an event could reach the client before "subscription confirmed".
	dirty    int
	endCause error
}

// takeBatch moves all queued output into b and reports whether there is anything to do.
func (o *output) takeBatch(b *batch) bool {
	o.mu.Lock()
	defer o.mu.Unlock()

	b.urgent, o.urgent = o.urgent, b.urgent[:0]
	b.chunks, o.chunks = o.chunks, b.chunks[:0]
	b.dirty = o.dirty.length
	o.bytes = 0
	o.frames = 0
	b.endCause = o.endCause
	o.open = false
	confirmed := o.confirmed
	o.confirmed = false

	// EventStoreDB may deliver an event before or after the reply to the write that created it. We alternate between
	// the two orders, so that clients cannot rely on either.
	if b.dirty > 0 && len(b.chunks) > 0 && !confirmed {
		o.eventsFirst = !o.eventsFirst
	}
	b.eventsFirst = o.eventsFirst && !confirmed // a subscription's confirmation must precede its events

	return len(b.urgent) > 0 || len(b.chunks) > 0 || b.dirty > 0 || b.endCause != nil
}

// recycleBatch keeps the buffers of b for reuse.
func (o *output) recycleBatch(b *batch) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i, c := range b.chunks {
		o.recycle(c)
		b.chunks[i] = nil
	}
}

// writeLoop writes queued output to the socket until the session closes.
func (c *session) writeLoop() {
	var b batch
	for {
		select {
		case <-c.out.wake:
		case <-c.stop:
			return
		}

		// Yield first, so that output that follows right away, such as a burst of replies, shares one write.
		runtime.Gosched()
		for c.out.takeBatch(&b) {
			if !c.writeBatch(&b) {
				return
			}
		}
	}
}

// writeBatch adds pending subscription events to a batch and writes it. It returns false if the session has closed.
func (c *session) writeBatch(b *batch) bool {
	if b.dirty > 0 {
		b.events = b.events[:0]
		if err := c.deliverAll(b, c.server.node.View); err != nil {
			c.end(err)
			return false
		}
	}

	err := c.write(b)
	c.out.recycleBatch(b)
	if cap(b.events) > 4*deliverLimit {
		b.events = nil // release a buffer that a large event has inflated
	} else {
		b.events = b.events[:0]
	}

	switch {
	case b.endCause != nil:
		c.end(b.endCause)
	case err != nil:
		c.end(err)
	default:
		return true
	}
	return false
}

func (c *session) write(b *batch) error {
	buffers := b.buffers[:0]
	if len(b.urgent) > 0 {
		buffers = append(buffers, b.urgent)
	}
	if len(b.events) > 0 && b.eventsFirst {
		buffers = append(buffers, b.events)
	}
	buffers = append(buffers, b.chunks...)
	if len(b.events) > 0 && !b.eventsFirst {
		buffers = append(buffers, b.events)
	}

	if c.server.dialect.OmitZeros {
		for i := range buffers {
			buffers[i] = withoutZeros(buffers[i])
		}
	}
	b.buffers = buffers
	if len(buffers) == 0 {
		return nil
	}

	c.writes.Add(1)
	defer clear(buffers)
	size := 0
	for _, buffer := range buffers {
		size += len(buffer)
	}

	if size > sendPiece || len(buffers) == 1 {
		return c.writeInPieces(buffers, size)
	}
	b.rest = buffers
	_, err := b.rest.WriteTo(c.conn)
	return err
}

// writeInPieces writes buffers to the socket piece by piece, and keeps the count of unsent bytes up to date. The size
// argument is their total length.
func (c *session) writeInPieces(buffers net.Buffers, size int) error {
	for _, rest := range buffers {
		for len(rest) > 0 {
			n := len(rest)
			if c.server.dialect.Generation > core.Generation41 { // only versions after 4.1 split up large writes
				n = min(n, sendPiece)
			}

			// Count these bytes as sent before writing them. A fast client may read them and request more before Write
			// returns. If they still counted as unsent, we could disconnect it for having too large a backlog.
			size -= n
			c.out.unsent.Store(int64(size))
			if _, err := c.conn.Write(rest[:n]); err != nil {
				return err
			}
			rest = rest[n:]
		}
	}
	return nil
}
