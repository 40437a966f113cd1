package conn

import (
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/messages"
)

const (
	// splitInterval is roughly how many bytes of queued requests we write before letting heartbeats and reads cut in.
	splitInterval   = 256 << 10
	writeChunk      = 64 << 10 // maximum bytes per write, so that we see progress even if the server reads slowly
	maxReusedBuffer = 1 << 20  // write buffers up to this size are reused, and larger buffers are released
)

// ErrStuck means that the server has stopped reading what the client sends.
var ErrStuck = errors.New("the server stopped reading")

// outbox buffers the frames that wait to be written to the socket. Callers append frames while they hold Conn.mu. The
// write loop swaps the whole buffer for an empty buffer, so that many requests share one write.
type outbox struct {
	frames          []byte // encoded requests without priority, in the order in which they were queued
	splits          []int  // frame boundaries, about splitInterval apart, where priority frames may be inserted
	priority        []byte // encoded heartbeats and reads, which overtake the other requests
	heartbeatQueued bool   // the priority buffer contains a HeartbeatRequest
	busy            bool   // the write loop is writing
	// sendTime caches the result of Conn.sendTime for the queued requests. It is reset to 0 when they leave the queue.
	sendTime time.Duration
	total    int64         // bytes of all requests ever queued, except for priority frames
	wake     chan struct{} // wakes the write loop; its capacity is 1, so that senders never block
}

// hasPriority reports whether a request may overtake queued requests, such as large writes. Reads may, because they
// change nothing. A Ping may not, because its reply has to prove that the server has received all earlier requests.
func hasPriority(c messages.Command) bool {
	switch c {
	case messages.ReadEvent, messages.ReadStreamEventsForward, messages.ReadStreamEventsBackward,
		messages.ReadAllEventsForward, messages.ReadAllEventsBackward,
		messages.FilteredReadAllEventsForward, messages.FilteredReadAllEventsBackward:
		return true
	}
	return false
}

// append encodes a request into the outbox and returns the size of its frame. To have it written, the caller must then
// call signal.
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

	lastSplit := 0
	if n := len(o.splits); n > 0 {
		lastSplit = o.splits[n-1]
	}
	if len(b)-lastSplit >= splitInterval {
		o.splits = append(o.splits, len(b))
	}

	size = int64(len(b) - before)
	o.total += size
	return size, nil
}

// appendPriority queues a frame without a body, such as a heartbeat, ahead of other requests and wakes the write loop.
func (o *outbox) appendPriority(c messages.Command, id messages.ID) {
	start := len(o.priority)
	// EndFrame cannot fail, because a frame without a body is never too large.
	o.priority, _ = messages.EndFrame(messages.AppendFrameStart(o.priority, c, id, nil), start)
	wake.Up(o.wake)
}

// writeLoop writes queued frames to the socket until the connection terminates. If the server stops reading, it blocks
// until the goroutine that watches timeouts closes the socket.
func (c *Conn) writeLoop() {
	var frames, priority []byte
	var splits []int
	for {
		select {
		case <-c.out.wake:
		case <-c.stop:
			return
		}

		// Yield, so that other goroutines can add requests to this batch. This is our largest gain in throughput.
		runtime.Gosched()

		c.mu.Lock()
		frames, c.out.frames = c.out.frames, frames[:0]
		splits, c.out.splits = c.out.splits, splits[:0]
		c.out.busy = true
		c.out.sendTime = 0
		c.mu.Unlock()

		// Heartbeats and read requests must not wait behind large appends, so send them between the parts of this
		// buffer.
		start := 0
		for i := 0; i <= len(splits); i++ {
			end := len(frames)
			if i < len(splits) {
				end = splits[i]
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

		if cap(frames) > maxReusedBuffer {
			frames = nil
		}
		if cap(priority) > maxReusedBuffer {
			priority = nil
		}

		c.mu.Lock()
		c.out.busy = false
		c.mu.Unlock()
	}
}

// Flush has the queued requests written. It does not wait for that.
func (c *Conn) Flush() { wake.Up(c.out.wake) }

// closeReasonTimeout is how long the read loop keeps reading after a failed write; see terminateAfterReading.
const closeReasonTimeout = 100 * time.Millisecond

// terminateAfterReading records a failed write, and sets a read deadline so that the read loop soon terminates the
// connection. The server may have sent its reason before it closed the connection, and that reason is then reported
// instead of writeErr.
func (c *Conn) terminateAfterReading(writeErr error) {
	c.writeErr.Store(&writeErr)
	c.writeStarted.Store(0)
	if err := c.nc.SetReadDeadline(time.Now().Add(closeReasonTimeout)); err != nil {
		c.terminateAsLost(withoutAddresses(writeErr))
	}
}

// write writes b to the socket in chunks, and records when each one starts, so that a stalled write can be timed out.
// It adds the byte count to the given counter, if there is one. It returns false if a write fails.
func (c *Conn) write(b []byte, written *atomic.Int64) bool {
	for len(b) > 0 {
		n := min(len(b), writeChunk)
		c.writeStarted.Store(int64(c.now()))
		c.writes.Add(1)
		sent, err := c.nc.Write(b[:n])
		c.sent.Add(int64(sent))
		if err != nil {
			c.terminateAfterReading(err)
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
