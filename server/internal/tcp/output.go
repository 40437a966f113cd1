package tcp

import (
	"errors"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// What may wait to be sent when a further frame is due. Beyond that the connection is closed, as on a real server.
const (
	maxPendingBytes  = 10 << 20
	maxPendingFrames = 50_000
	// maxPendingBytesOf3 only protects this server's memory. Versions before 4.1 count frames alone.
	maxPendingBytesOf3 = 512 << 20
	// sendPiece is how many bytes stop counting as pending at a time.
	sendPiece = 256 << 10
)

const (
	chunkSize = 32 << 10 // small frames are gathered in chunks of this size
	maxFree   = 4        // chunks kept for reuse
	maxPages  = 2 << 20  // bytes of page buffers kept for reuse
	maxPage   = 1 << 20  // the largest page buffer that is kept
	lastWrite = time.Second
)

var errSlowReader = errors.New("the client is not reading its replies")

// output is the data that waits for the socket. Everybody may add to it; only the session's write goroutine takes from
// it. The lock is never held while the socket is used, so nobody waits for a slow client.
type output struct {
	// wake tells the write goroutine that there is something to write. It has room for one value. Senders do not block,
	// and nobody closes it.
	wake chan struct{}
	// room tells the read goroutine that the session has replies, and so room in its share of the writer. It is used
	// like wake.
	room chan struct{}

	maxBytes int
	unsent   atomic.Int64 // the bytes of the current batch that the socket has not been given yet

	mu          sync.Mutex
	urgent      []byte   // heartbeats, which are written before everything else
	chunks      [][]byte // complete frames, in their order
	open        bool     // small frames may be added to the last chunk
	free        [][]byte
	pages       [][]byte // empty buffers for pages
	kept        int      // the size of pages in bytes
	bytes       int      // the size of urgent and chunks, without what is being written
	frames      int      // the number of frames in them
	endCause    error    // the session ends with it when everything is written; no frames are added any more
	eventsFirst bool     // whether events were written before replies when there were both
	confirmed   bool     // chunks has the confirmation of a subscription
	dirty       dirtyQueue
	share       share
}

func newOutput(generation core.Generation) *output {
	o := &output{wake: make(chan struct{}, 1), room: make(chan struct{}, 1), maxBytes: maxPendingBytes}
	if generation < core.Generation41 {
		o.maxBytes = maxPendingBytesOf3
	}
	return o
}

// send queues a copy of a frame. It fails if the client has left too much unread.
func (o *output) send(frame []byte) error {
	o.mu.Lock()
	err := o.add(frame)
	o.mu.Unlock()
	core.Signal(o.wake)
	return err
}

// sendOwned queues a frame without copying it. The caller must not use it any more.
func (o *output) sendOwned(frame []byte) error {
	o.mu.Lock()
	err := o.addPending(len(frame))
	if err == nil && o.endCause == nil {
		o.chunks = append(o.chunks, frame)
		o.open = false
	}
	o.mu.Unlock()
	core.Signal(o.wake)
	return err
}

// newPage returns an empty buffer for a frame that may be large. It goes back with sendOwned or returnPage.
func (o *output) newPage() []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	n := len(o.pages)
	if n == 0 {
		return make([]byte, 0, 2*chunkSize)
	}
	b := o.pages[n-1]
	o.pages = o.pages[:n-1]
	o.kept -= cap(b)
	return b
}

// returnPage takes back a buffer of newPage that was not sent.
func (o *output) returnPage(b []byte) {
	o.mu.Lock()
	o.recycle(b)
	o.mu.Unlock()
}

// recycle keeps a buffer for reuse. The caller has the lock.
func (o *output) recycle(b []byte) {
	switch {
	case cap(b) == chunkSize && len(o.free) < maxFree:
		o.free = append(o.free, b[:0])
	case cap(b) > chunkSize && cap(b) <= maxPage && o.kept+cap(b) <= maxPages:
		o.pages = append(o.pages, b[:0])
		o.kept += cap(b)
	}
}

// sendUrgent queues a frame without a body before all others.
func (o *output) sendUrgent(command messages.Command, id messages.ID) error {
	o.mu.Lock()
	err := o.addPending(0)
	if err == nil && o.endCause == nil {
		start := len(o.urgent)
		o.urgent = messages.AppendFrameStart(o.urgent, command, id, nil)
		o.urgent, _ = messages.EndFrame(o.urgent, start) // a frame without a body cannot fail
		o.bytes += len(o.urgent) - start
	}
	o.mu.Unlock()
	core.Signal(o.wake)
	return err
}

// finish queues the last frame. The session ends with cause when it is written.
func (o *output) finish(frame []byte, cause error) {
	o.mu.Lock()
	_ = o.add(frame)
	if o.endCause == nil {
		o.endCause = cause
	}
	o.mu.Unlock()
	core.Signal(o.wake)
}

// add copies a frame into the last chunk, or into a new one. The caller has the lock.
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

// addPending adds a frame to the pending ones, unless there are too many. As on a real server, the frame itself may
// have any size. The caller has the lock.
func (o *output) addPending(size int) error {
	if o.bytes+int(o.unsent.Load()) > o.maxBytes || o.frames > maxPendingFrames {
		return errSlowReader
	}
	o.bytes += size
	o.frames++
	return nil
}

// newChunk returns an empty chunk with room for size bytes. The caller has the lock.
func (o *output) newChunk(size int) []byte {
	if n := len(o.free); n > 0 && size <= chunkSize {
		c := o.free[n-1]
		o.free = o.free[:n-1]
		return c
	}
	return make([]byte, 0, max(size, chunkSize))
}

// batch is what the write goroutine writes at once.
type batch struct {
	urgent      []byte
	chunks      [][]byte
	events      []byte      // frames of subscriptions, which do not count as pending: deliverLimit bounds them
	eventsFirst bool        // the events are written before the chunks
	buffers     net.Buffers // everything above
	rest        net.Buffers // the part that is not written yet
	dirty       int         // how many subscriptions were in the queue; the confirmation of a later one may not be in chunks
	endCause    error
}

// takeBatch moves everything that waits into b, and reports whether there was anything.
func (o *output) takeBatch(b *batch) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	b.urgent, o.urgent = o.urgent, b.urgent[:0]
	b.chunks, o.chunks = o.chunks, b.chunks[:0]
	b.dirty = o.dirty.length
	o.bytes, o.frames = 0, 0
	b.endCause = o.endCause
	o.open = false
	confirmed := o.confirmed
	o.confirmed = false
	// On a real server an event may arrive before or after the reply to its write. Here both orders take turns, so
	// that clients do not come to rely on one of them. The confirmation of a subscription is always written before its
	// events.
	if b.dirty > 0 && len(b.chunks) > 0 && !confirmed {
		o.eventsFirst = !o.eventsFirst
	}
	b.eventsFirst = o.eventsFirst && !confirmed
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

// writeLoop writes what waits until the session ends.
func (c *session) writeLoop() {
	var b batch
	for {
		select {
		case <-c.out.wake:
		case <-c.stop:
			return
		}
		// More data often follows at once, such as the replies to a burst of requests.
		runtime.Gosched()
		for c.out.takeBatch(&b) {
			if !c.writeBatch(&b) {
				return
			}
		}
	}
}

// writeBatch writes a batch and the events of its subscriptions, and reports whether the session goes on.
func (c *session) writeBatch(b *batch) bool {
	if b.dirty > 0 {
		b.events = b.events[:0]
		if err := c.deliverAll(b, c.server.node.View); err != nil {
			c.end(err)
			return false
		}
	}
	if b.endCause != nil {
		_ = c.conn.SetWriteDeadline(time.Now().Add(lastWrite))
	}
	err := c.write(b)
	c.out.recycleBatch(b)
	if cap(b.events) > 4*deliverLimit {
		b.events = nil // do not keep the memory of a large event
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

// writeInPieces writes buffers of this total size. A piece stops counting as pending before it is written, because a client may
// have read it and asked for more before the write returns. In 4.1, a frame of any size is one piece.
func (c *session) writeInPieces(buffers net.Buffers, size int) error {
	for _, rest := range buffers {
		for len(rest) > 0 {
			n := len(rest)
			if c.server.dialect.Generation > core.Generation41 {
				n = min(n, sendPiece)
			}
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
