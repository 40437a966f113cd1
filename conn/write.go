package conn

import (
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

const (
	writePart  = 256 << 10 // heartbeats and reads are written first after about this many bytes of other requests
	writeChunk = 64 << 10  // largest single write: it must end often enough to show that a slow server still reads
	keepBuffer = 1 << 20   // larger buffers are released after use
)

// ErrStuck means that the server has stopped reading what the client sends.
var ErrStuck = errors.New("the server stopped reading")

// outbox has the frames that wait to be written. Callers append frames under the lock of the connection. The write loop
// takes the whole buffer and leaves an empty one, so that many requests share one write.
type outbox struct {
	frames          []byte
	marks           []int         // offsets in frames, about writePart apart, where priority may be written in between
	priority        []byte        // heartbeats and reads, which are written before frames
	heartbeatQueued bool          // priority has a HeartbeatRequest
	unflushed       []byte        // what Flush could not write
	spare           []byte        // empty buffer for frames while Flush writes
	busy            bool          // the write loop or Flush is writing
	sendTime        time.Duration // shared by the requests in frames; 0 when it is not read yet; see Conn.sendTime
	total           int64         // bytes of all frames so far, without those in priority
	wake            chan struct{} // wakes the write loop; has room for one value, so that callers never wait
}

// hasPriority reports whether a request may be written before others, because it changes nothing. Reads then do not
// wait for large writes. A Ping has no priority: its reply shows that the server has received all earlier requests.
func hasPriority(c messages.Command) bool {
	switch c {
	case messages.ReadEvent, messages.ReadStreamEventsForward, messages.ReadStreamEventsBackward,
		messages.ReadAllEventsForward, messages.ReadAllEventsBackward,
		messages.FilteredReadAllEventsForward, messages.FilteredReadAllEventsBackward:
		return true
	}
	return false
}

// append adds a frame and returns its size. The caller must then call signal or Flush.
func (o *outbox) append(id messages.ID, credentials []byte, r messages.Request) (size int64, err error) {
	if hasPriority(r.Command()) {
		before := len(o.priority)
		o.priority, err = messages.AppendFrame(o.priority, id, credentials, r)
		return int64(len(o.priority) - before), err
	}
	before := len(o.frames)
	b, err := messages.AppendFrame(o.frames, id, credentials, r)
	o.frames = b
	if err != nil {
		return 0, err
	}
	mark := 0
	if n := len(o.marks); n > 0 {
		mark = o.marks[n-1]
	}
	if len(b)-mark >= writePart {
		o.marks = append(o.marks, len(b))
	}
	size = int64(len(b) - before)
	o.total += size
	return size, nil
}

func (o *outbox) appendPriority(c messages.Command, id messages.ID) {
	start := len(o.priority)
	o.priority, _ = messages.EndFrame(messages.AppendFrameStart(o.priority, c, id, nil), start) // never too large
	o.signal()
}

func (o *outbox) signal() {
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// writeLoop writes what is in the outbox. When the server does not read, Write blocks until the clock loop closes the
// socket.
func (c *Conn) writeLoop() {
	var frames, priority []byte
	var marks []int
	for {
		select {
		case <-c.out.wake:
		case <-c.stop:
			return
		}
		runtime.Gosched() // callers that are about to append run first: this gains more throughput than anything else here
		c.mu.Lock()
		if c.out.busy { // Flush wakes this loop if it leaves something
			c.mu.Unlock()
			continue
		}
		unflushed := c.out.unflushed
		c.out.unflushed = nil
		frames, c.out.frames = c.out.frames, frames[:0]
		marks, c.out.marks = c.out.marks, marks[:0]
		c.out.busy, c.out.sendTime = true, 0
		c.mu.Unlock()
		if !c.write(unflushed, &c.written) {
			return
		}
		start := 0
		for i := 0; i <= len(marks); i++ {
			end := len(frames)
			if i < len(marks) {
				end = marks[i]
			}
			c.mu.Lock()
			priority, c.out.priority = c.out.priority, priority[:0]
			heartbeatQueued := c.out.heartbeatQueued
			c.out.heartbeatQueued = false
			c.mu.Unlock()
			if !c.write(priority, nil) {
				return
			}
			if heartbeatQueued {
				c.heartbeatWritten.Store(int64(c.now()))
			}
			if !c.write(frames[start:end], &c.written) {
				return
			}
			start = end
		}
		if cap(frames) > keepBuffer {
			frames = nil
		}
		if cap(priority) > keepBuffer {
			priority = nil
		}
		c.mu.Lock()
		c.out.busy = false
		c.mu.Unlock()
	}
}

// Flush writes the queued requests directly if the socket accepts them without blocking, which saves waking a goroutine
// for a few small frames. The write loop writes whatever remains, and everything if it is already busy or a lot is
// queued.
func (c *Conn) Flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	if c.direct == nil || o.busy || len(o.unflushed) > 0 || len(o.priority) > 0 || len(o.frames) > writeChunk {
		o.signal()
		return
	}
	frames := o.frames
	o.frames, o.spare = o.spare, nil
	o.busy, o.sendTime = true, 0
	c.mu.Unlock()
	c.writes.Add(1)
	n := c.direct.write(frames)
	c.sent.Add(int64(n))
	c.written.Add(int64(n))
	c.mu.Lock()
	o.busy = false
	if n < len(frames) {
		o.unflushed = frames[n:]
	} else {
		o.spare = frames[:0]
	}
	if len(o.unflushed)+len(o.priority)+len(o.frames) > 0 {
		o.signal()
	}
}

// lastWordsTime is how long the read loop may still read after a write has failed.
const lastWordsTime = 100 * time.Millisecond

// endAfterReading makes the read loop end the connection after a failed write. A server that closes the connection may
// have sent the reason before, and this message then becomes the cause.
func (c *Conn) endAfterReading(writeErr error) {
	c.writeErr.Store(&writeErr)
	c.writeStarted.Store(0)
	if err := c.nc.SetReadDeadline(time.Now().Add(lastWordsTime)); err != nil {
		c.lost(withoutAddresses(writeErr))
	}
}

// write writes b in chunks, and stores the progress for the clock loop.
func (c *Conn) write(b []byte, written *atomic.Int64) bool {
	for len(b) > 0 {
		n := min(len(b), writeChunk)
		c.writeStarted.Store(int64(c.now()))
		c.writes.Add(1)
		sent, err := c.nc.Write(b[:n])
		c.sent.Add(int64(sent))
		if err != nil {
			c.endAfterReading(err)
			return false
		}
		b = b[n:]
		if written != nil {
			written.Add(int64(n))
		}
		if n == writeChunk {
			c.lastChunk.Store(int64(c.now()))
		}
		c.writeStarted.Store(0)
	}
	return true
}
