package tcp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// session serves one client connection. It runs three goroutines: one reads and handles requests, one writes to the
// socket, and one monitors heartbeats. All three exit when the socket is closed.
type session struct {
	server *Server
	conn   net.Conn
	addr   string
	log    *slog.Logger

	out           *output
	received      atomic.Int64  // counts the bytes read from the socket
	reads         atomic.Uint64 // incremented before and after each socket read, so it is odd during a read
	writes        atomic.Uint64 // counts the batches written to the socket
	gotFrame      atomic.Bool   // set once the client has sent a complete frame
	requests      atomic.Uint64 // counts the requests received, excluding heartbeats
	hasSubscribed atomic.Bool   // set once the client has asked for a subscription
	// idleSince is the approximate time of the last request, in Unix nanoseconds. The heartbeat goroutine updates it.
	idleSince atomic.Int64
	// version is the protocol version that the client sent: 0 means 32-bit event numbers, and 1 means 64-bit.
	version atomic.Uint32
	name    string // the connection name that the client sent; only the read goroutine uses it

	cause   atomic.Pointer[error] // holds the first error that closed the connection
	stop    chan struct{}         // closed when the connection is closed
	running sync.WaitGroup        // tracks the write and heartbeat goroutines

	// Only the read goroutine uses the fields below.
	overLimit bool // true if the connection exceeds the connection limit
	reader    *messages.Reader
	frame     messages.Frame // the request being handled
	names     messages.Names
	scratch   []byte      // a reusable buffer for encoding small replies
	ids       []uuid.UUID // a reusable buffer for the event IDs of an ack or nak
	identity  identity
	granted   grant
	// submitted collects requests for the log writer until all frames received so far are handled. Passing them on
	// together lets requests that arrived in one TCP segment be processed in one batch.
	submitted []*core.Request
	delayed   delayedWrite                  // has its own lock, because a timer also uses it
	subs      map[messages.ID]*subscription // the subscriptions by correlation ID; a reused ID maps to the newest
	// replaced holds subscriptions whose correlation ID the client has reused. The client can no longer unsubscribe
	// them, so they deliver events until the connection closes.
	replaced []*subscription
}

const (
	readBuffer = 16 << 10
	// maxScratch is the largest reply buffer that a session keeps for reuse.
	maxScratch = 64 << 10
)

func newSession(s *Server, conn net.Conn) *session {
	c := &session{
		server: s,
		conn:   conn,
		addr:   conn.RemoteAddr().String(),
		out:    newOutput(s.dialect.Generation),
		stop:   make(chan struct{}),
		subs:   make(map[messages.ID]*subscription),
	}

	c.idleSince.Store(time.Now().UnixNano())
	c.log = s.log.With(slog.String("addr", c.addr))
	c.reader = messages.NewReader((*countingReader)(c), readBuffer)
	return c
}

// start launches the session's goroutines. The read goroutine also cleans up after the connection closes.
func (c *session) start() {
	c.log.LogAttrs(context.Background(), slog.LevelInfo, "connection accepted")
	c.running.Go(c.writeLoop)
	c.running.Go(c.watchHeartbeats)
	c.server.running.Go(func() {
		c.readLoop()

		// The connection has closed. Submit the writes that we were holding back, so that they are not lost.
		c.wakeWriter()
		c.submitDelayed(c.delayed.sequence)

		c.running.Wait()
		c.unsubscribeAll()
		c.server.removeSession(c)
		c.log.LogAttrs(context.Background(), slog.LevelInfo, "connection ended", slog.Any("cause", c.endCause()))
	})
}

// end closes the connection without waiting for its goroutines. Only the cause from the first call is recorded.
func (c *session) end(cause error) {
	if c.cause.CompareAndSwap(nil, &cause) {
		close(c.stop)
		_ = c.conn.Close()
	}
}

func (c *session) endCause() error {
	if cause := c.cause.Load(); cause != nil {
		return *cause
	}
	return nil
}

// countingReader wraps the socket to count the reads and the bytes received.
type countingReader session

func (r *countingReader) Read(b []byte) (int, error) {
	r.reads.Add(1)
	n, err := r.conn.Read(b)
	r.reads.Add(1)
	r.received.Add(int64(n))
	return n, err
}

func (c *session) readLoop() {
	for {
		if len(c.submitted) > 0 && !c.reader.Ready() {
			c.wakeWriter()
		}

		var err error
		if c.frame, err = c.reader.Next(); err != nil {
			c.endAfterReadError(err)
			return
		}

		c.gotFrame.Store(true)
		c.recordRequest(c.frame.Command)
		if err := c.handle(&c.frame); err != nil {
			c.endWithError(err)
			return
		}

		if cap(c.scratch) > maxScratch {
			c.scratch = nil
		}
	}
}

var errPeerClosed = errors.New("the client closed the connection")

// errProtocol is a client error that closes the connection. Its text is first sent to the client as a BadRequest.
type errProtocol struct {
	id   messages.ID // the correlation ID to reply with, or zero
	text string
}

func (e errProtocol) Error() string { return e.text }

// endAfterReadError closes the session after a failed read. An invalid frame is reported to the client first.
func (c *session) endAfterReadError(err error) {
	switch {
	case errors.Is(err, messages.ErrMalformed), errors.Is(err, messages.ErrFrameTooLarge):
		err = errProtocol{text: frameText(err)}
	case errors.Is(err, io.EOF):
		err = errPeerClosed
	}
	c.endWithError(err)
}

// finalWriteTimeout is how long a client that has broken the protocol may take to read its remaining replies and the
// error.
const finalWriteTimeout = 30 * time.Second

// endWithError closes the session. If err is a protocol error, the client receives it before the socket is closed.
func (c *session) endWithError(err error) {
	fault, ok := errors.AsType[errProtocol](err)
	if !ok {
		c.end(err)
		return
	}

	frame := messages.AppendFrameStart(nil, messages.BadRequest, fault.id, nil)
	frame, _ = messages.EndFrame(append(frame, fault.text...), 0)

	// The client may have stopped reading, which blocks the write goroutine. Heartbeats cannot detect that, because we
	// no longer read from the client.
	_ = c.conn.SetWriteDeadline(time.Now().Add(finalWriteTimeout))
	c.out.finish(frame, fault)
}

// frameText returns the error message for an unreadable frame, worded as EventStoreDB words it.
func frameText(err error) string {
	if length, ok := errors.AsType[*messages.LengthError](err); ok {
		return fmt.Sprintf("Invalid TCP frame received. Error: Package size is out of bounds: %d (max: %d)..",
			length.Length, messages.MaxFrame)
	}
	return "Received bad network package. Error: " + err.Error()
}

// sendText sends a frame with a string as its body. The string may be empty.
func (c *session) sendText(command messages.Command, id messages.ID, body string) {
	b := messages.AppendFrameStart(c.scratch[:0], command, id, nil)
	c.send(append(b, body...))
}

// send fills in the length of the frame in b and queues it for the client. The session keeps b as a scratch buffer.
func (c *session) send(b []byte) {
	b, err := messages.EndFrame(b, 0)
	// This fails only if the frame is too large, which should not happen. Large replies go through sendPage instead.
	if err != nil {
		c.end(err)
		return
	}

	c.queue(b)
	c.scratch = b
}

// queue queues a copy of a complete frame for the client. If too much is already queued, it closes the connection.
func (c *session) queue(frame []byte) {
	if err := c.out.send(frame); err != nil {
		c.end(err)
	}
}

// sendMessage sends a frame with a protobuf message as its body.
func (c *session) sendMessage(command messages.Command, id messages.ID, m proto.Message) error {
	frame, err := messages.AppendFrame(c.scratch[:0], id, nil, messages.Of(command, m))
	if err != nil {
		return err
	}
	c.queue(frame)
	c.scratch = frame
	return nil
}
