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

// session is a connection. One goroutine reads requests and serves them, one writes, and one watches the heartbeats.
// All three end with the socket. The first error is reported as the cause.
type session struct {
	server *Server
	conn   net.Conn
	addr   string
	log    *slog.Logger

	out      *output
	received atomic.Int64  // bytes
	reads    atomic.Uint64 // goes up when the read goroutine begins or ends a read: it is odd during a read
	writes   atomic.Uint64 // to the socket
	gotFrame atomic.Bool   // a complete frame was received
	requests atomic.Uint64 // that were received, without heartbeats
	follows  atomic.Bool   // there was a subscription
	// idleSince is about when the last request came, in nanoseconds since 1970. The heartbeat goroutine sets it.
	idleSince atomic.Int64
	version   atomic.Uint32 // of IdentifyClient: 0 has 32-bit event numbers, 1 has 64-bit ones, others are unknown
	name      string        // of IdentifyClient. Only the goroutine that serves requests uses it

	cause   atomic.Pointer[error]
	stop    chan struct{}  // closed by end
	running sync.WaitGroup // the write and heartbeat goroutines

	// Only the read goroutine uses the fields below.
	spare    bool // the server had too many connections when this one began
	reader   *messages.Reader
	frame    messages.Frame // the current one
	names    messages.Names
	scratch  []byte      // a buffer for small replies
	ids      []uuid.UUID // of the current ack
	identity identity
	granted  grant
	// submitted are requests for the writer. They are handed over together when the read goroutine has served all
	// frames that it has received, so that requests in one segment are decided together.
	submitted []*core.Request
	partner   waitingWrite                  // a timer uses it too
	subs      map[messages.ID]*subscription // the latest one of each id, which the client can unsubscribe
	replaced  []*subscription               // earlier ones with the same id, which deliver until the connection ends
}

const (
	readBuffer = 16 << 10
	// maxScratch bounds the buffer that is kept for the next reply.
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

// start starts the goroutines of the session.
func (c *session) start() {
	c.log.LogAttrs(context.Background(), slog.LevelInfo, "connection accepted")
	c.running.Go(c.writeLoop)
	c.running.Go(c.watchHeartbeats)
	c.server.running.Go(func() {
		c.readLoop()
		c.wakeWriter()
		c.endWait(c.partner.turn)
		c.running.Wait()
		c.unsubscribeAll()
		c.server.removeSession(c)
		c.log.LogAttrs(context.Background(), slog.LevelInfo, "connection ended", slog.Any("cause", c.endCause()))
	})
}

// end closes the connection. The first call sets the cause. It does not wait.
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

// countingReader reads from the connection and counts the bytes.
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
		c.noteRequest(c.frame.Command)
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

// errProtocol is an error of the client that ends the connection. The client gets it as a BadRequest first.
type errProtocol struct {
	id   messages.ID // of the request, zero if there is none
	text string
}

func (e errProtocol) Error() string { return e.text }

// endAfterReadError ends the session for an error of the reader.
func (c *session) endAfterReadError(err error) {
	switch {
	case errors.Is(err, messages.ErrMalformed), errors.Is(err, messages.ErrFrameTooLarge):
		err = errProtocol{text: frameText(err)}
	case errors.Is(err, io.EOF):
		err = errPeerClosed
	}
	c.endWithError(err)
}

// endWithError ends the session. A protocol error is sent to the client first.
func (c *session) endWithError(err error) {
	var fault errProtocol
	if !errors.As(err, &fault) {
		c.end(err)
		return
	}
	frame := messages.AppendFrameStart(nil, messages.BadRequest, fault.id, nil)
	frame, _ = messages.EndFrame(append(frame, fault.text...), 0)
	c.out.finish(frame, fault)
}

// frameText returns the text of a real server for a frame that it cannot read.
func frameText(err error) string {
	if length := new(messages.LengthError); errors.As(err, &length) {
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

// send completes the frame in b and queues it. The session keeps b as its buffer for small replies.
func (c *session) send(b []byte) {
	b, err := messages.EndFrame(b, 0)
	if err != nil { // only pages can be too large, and they are not sent by this function
		c.end(err)
		return
	}
	c.queue(b)
	c.scratch = b
}

// queue queues a copy of a complete frame.
func (c *session) queue(frame []byte) {
	if err := c.out.send(frame); err != nil {
		c.end(err)
	}
}

// sendMessage sends a frame with a generated message as its body.
func (c *session) sendMessage(command messages.Command, id messages.ID, m proto.Message) error {
	frame, err := messages.AppendFrame(c.scratch[:0], id, nil, messages.Of(command, m))
	if err != nil {
		return err
	}
	c.queue(frame)
	c.scratch = frame
	return nil
}
