package conn

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// readBuffer is the size of the buffer for reading the socket. Only a larger frame makes it grow.
const readBuffer = 128 << 10

// readLoop reads frames until the connection ends, and then calls End of all waiters. Only this goroutine calls Reply,
// and End for a lost connection, so each waiter gets its calls in order. The clock loop calls End after a timeout, when
// it has removed the waiter from the table.
func (c *Conn) readLoop() {
	r := messages.NewReader(newTimedReader(c), readBuffer)
	var received batch
	for {
		received.n = 0
		err := r.ReadTo(&received.frames[0])
		for err == nil {
			received.n++
			if received.n == batchSize || !r.Ready() {
				break
			}
			err = r.ReadTo(&received.frames[received.n])
		}
		c.dispatch(&received)
		if err == nil {
			continue
		}
		w := c.findOversizedWaiter(r)
		if w == nil {
			if failed := c.writeErr.Load(); failed != nil {
				c.lost(withoutAddresses(*failed))
			} else {
				c.lost(readCause(err))
			}
			if id, size, ok := r.Partial(); ok {
				if w := c.takeWaiter(id); w != nil {
					w.End(&CutError{Size: size, err: c.Err()})
				}
			}
			break
		}
		c.lost(fmt.Errorf("the reply to another request is larger than 64 MiB: %s", err.Error()))
		w.End(fmt.Errorf("%w: %s: %w", ErrAnswerTooLarge, c.cfg.Addr, err))
		break
	}
	c.mu.Lock()
	cause, waiters := c.cause, c.table.takeAll()
	c.mu.Unlock()
	for _, w := range waiters {
		w.End(cause)
	}
}

// findOversizedWaiter returns the waiter of a reply that is larger than a frame may be, so that it can repeat the
// request with fewer events. It waits up to HeartbeatTimeout for the header of the reply, which has the correlation id.
func (c *Conn) findOversizedWaiter(r *messages.Reader) Waiter {
	_ = c.nc.SetReadDeadline(time.Now().Add(c.cfg.HeartbeatTimeout)) // if this fails, reading fails too
	id, ok := r.Refused()
	if !ok {
		return nil
	}
	return c.takeWaiter(id)
}

// takeWaiter returns the waiter with a correlation id, or nil, and removes it from the table.
func (c *Conn) takeWaiter(id messages.ID) Waiter {
	c.mu.Lock()
	w, _ := c.findWaiter(&messages.Frame{ID: id})
	c.mu.Unlock()
	if ticket, ours := c.table.ticket(id); ours {
		c.Forget(ticket) // findWaiter does not remove an exchange
	}
	return w
}

func readCause(err error) error {
	switch {
	case errors.Is(err, io.EOF):
		return &explainedError{"closed by the server", []error{err}}
	case errors.Is(err, net.ErrClosed):
		return errors.New("closed by the client")
	}
	return withoutAddresses(err)
}

// batchSize is the largest number of frames that are handled together, so that their waiters are found with one lock.
const batchSize = 64

// batch has the frames that arrived with one read.
type batch struct {
	frames  [batchSize]messages.Frame
	n       int // number of frames
	waiters [batchSize]Waiter
}

// dispatch passes each frame to its waiter, in order.
func (c *Conn) dispatch(received *batch) {
	for rest := received.frames[:received.n]; len(rest) > 0; {
		known, many := c.findWaiters(rest, received.waiters[:])
		if many != nil {
			many.Replies(rest[:known])
			received.waiters[0] = nil
			rest = rest[known:]
			continue
		}
		for i := range known {
			c.deliver(&rest[i], received.waiters[i])
		}
		clear(received.waiters[:known])
		rest = rest[known:]
	}
}

// findWaiters finds the waiters of the first frames, and returns for how many. The waiter of a call is removed from the
// table, since a call has one reply. An exchange stays there and may be forgotten at any time, so findWaiters stops
// before the first frame of an exchange. When the very first frame belongs to an exchange that implements Many,
// findWaiters returns it and the number of consecutive frames for it.
func (c *Conn) findWaiters(frames []messages.Frame, waiters []Waiter) (known int, many Many) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range frames {
		w, more := c.findWaiter(&frames[i])
		if more && i > 0 {
			return i, nil
		}
		waiters[i] = w
		if more {
			if many, ok := w.(Many); ok {
				return countSameID(frames), many
			}
			return 1, nil
		}
	}
	return len(frames), nil
}

// countSameID returns how many frames from the first on have the same correlation id and are not heartbeats.
func countSameID(frames []messages.Frame) int {
	n := 1
	for n < len(frames) && frames[n].ID == frames[0].ID &&
		frames[n].Command != messages.HeartbeatRequest && frames[n].Command != messages.HeartbeatResponse {
		n++
	}
	return n
}

// findWaiter returns the waiter of a frame, and whether it expects more frames. It is called with mu held.
func (c *Conn) findWaiter(f *messages.Frame) (w Waiter, more bool) {
	k, ours := c.table.ticket(f.ID)
	if !ours || f.Command == messages.HeartbeatRequest || f.Command == messages.HeartbeatResponse {
		return nil, false
	}
	e := c.table.find(k)
	if e == nil {
		return nil, false
	}
	w, more = e.waiter, e.mode == exchange
	if !more {
		c.table.remove(e)
	}
	return w, more
}

func (c *Conn) deliver(f *messages.Frame, w Waiter) {
	switch f.Command {
	case messages.HeartbeatRequest:
		c.mu.Lock()
		c.out.appendPriority(messages.HeartbeatResponse, f.ID)
		c.mu.Unlock()
		return
	case messages.HeartbeatResponse:
		if queued := c.heartbeatQueued.Swap(0); queued > 0 {
			c.reportRoundTrip(c.now() - time.Duration(queued))
		}
		return
	case messages.BadRequest:
		if f.ID == (messages.ID{}) {
			text, _, _ := strings.Cut(string(f.Body), "\n") // a stack trace follows
			c.lost(fmt.Errorf("the server rejected a request: %q", strings.TrimSpace(text)))
			return
		}
	}
	if w == nil {
		c.lateFrames.Add(1)
		c.log.Debug("discarded a frame whose request has ended", slog.String("addr", c.cfg.Addr), slog.String("command", f.Command.String()))
		if c.cfg.OnLate != nil {
			c.cfg.OnLate(f.Command, len(f.Body))
		}
		return
	}
	w.Reply(f.Command, f.Body)
}

// reportRoundTrip stores the round trip of a heartbeat and calls Config.OnHeartbeat.
func (c *Conn) reportRoundTrip(roundTrip time.Duration) {
	c.roundTrip.Store(int64(roundTrip))
	if c.cfg.OnHeartbeat != nil {
		c.cfg.OnHeartbeat(roundTrip)
	}
}
