package grpcapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/held"
)

// call holds the state of one gRPC call while it is being served.
//
// Normally a single goroutine receives the requests and sends the replies. A handler may move the receiving to a second
// goroutine.
type call struct {
	*Server
	ctx     context.Context //nolint:containedctx // the context of this call
	request *http.Request
	w       http.ResponseWriter
	control *http.ResponseController
	method  *method
	user    *access.User // nil for an anonymous user

	body       io.Reader // the request body; handlers that read many requests wrap it in a buffer
	head       [rpc.HeadSize]byte
	in         []byte         // the most recently received request
	inTransfer *held.Transfer // the memory reservation for the current request; nil if the request is small
	receiving  sync.WaitGroup // tracks the background goroutine that receives requests, if there is one

	out         []byte         // encoded replies that are waiting to be sent
	outTransfer *held.Transfer // the memory reservation for a large reply, or nil
	reserved    int            // the number of bytes reserved for a large reply
	blockedSize int            // the size of a reply that did not fit in out; flush makes space for it
	replied     bool           // the response headers have been sent
}

// nextRequest reads the next request from the client, or returns io.EOF if there are no more. The returned bytes are
// valid only until the following request is read.
func (c *call) nextRequest() ([]byte, error) {
	c.releaseRequest()

	size, err := rpc.ReadHead(c.body, &c.head)
	switch {
	case c.ctx.Err() != nil:
		return nil, c.ctx.Err()
	case err == io.EOF: //nolint:errorlint // a reader returns it as it is
		return nil, err
	case err != nil:
		return nil, readFailure(err)
	case size > cmp.Or(c.method.limit, maxRequest):
		return nil, rpc.NewStatus(rpc.ResourceExhausted, "Received message exceeds the maximum configured message size.")
	case size > held.Block:
		var ok bool
		if c.inTransfer, ok = c.Memory.BeginWithin(c.ctx.Done(), size, func() { _ = c.control.SetReadDeadline(expiredDeadline) }); !ok {
			return nil, errNoMemory
		}
	}

	c.in = slices.Grow(c.in[:0], int(size))[:size]
	for block := range slices.Chunk(c.in, held.Block) {
		if _, err := io.ReadFull(c.body, block); err != nil {
			return nil, readFailure(err)
		}
		if c.inTransfer != nil {
			c.inTransfer.Advance()
		}
	}
	if c.inTransfer != nil {
		c.inTransfer.Received()
	}
	return c.in, nil
}

// releaseRequest frees a large request, and returns its memory to the server's shared budget.
//
// Call it before waiting for the client. Nothing else frees a request that has been fully received, so an idle client
// could otherwise tie up that memory forever.
func (c *call) releaseRequest() {
	if c.inTransfer != nil {
		c.inTransfer.End()
		c.in = nil
		c.inTransfer = nil
	}
}

// expiredDeadline is a deadline that has already expired. Setting it interrupts a blocked read or write.
var expiredDeadline = time.Unix(1, 0)

// readFailure converts an error from reading a request into the error that ends the call.
func readFailure(err error) error {
	switch {
	case errors.Is(err, rpc.ErrCompressed):
		return rpc.NewStatus(rpc.Unimplemented, "The request is compressed. Disable compression in the client.")
	case errors.Is(err, os.ErrDeadlineExceeded):
		return rpc.NewStatus(rpc.DeadlineExceeded, "The request did not arrive in time.")
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return rpc.NewStatus(rpc.Internal, "Incomplete message.")
	}
	return context.Canceled
}

// receive decodes the next request into m. It returns io.EOF after the last one.
func (c *call) receive(m proto.Message) error {
	b, err := c.nextRequest()
	if err != nil {
		return err
	}
	defer c.releaseRequest() // safe, because Unmarshal copies the bytes
	return undecodable(proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, m))
}

// receiveOne decodes a required request into m. It fails if the client has sent no request.
func (c *call) receiveOne(m proto.Message) error {
	err := c.receive(m)
	c.in = nil
	if errors.Is(err, io.EOF) {
		return readFailure(err)
	}
	return err
}

// undecodable converts a decoding error to a gRPC status. It returns nil if err is nil.
func undecodable(err error) error {
	if err == nil {
		return nil
	}
	return rpc.NewStatus(rpc.Internal, fmt.Sprintf("The request could not be decoded: %v", err))
}

// receiveInBackground runs receive in a new goroutine, so that the handler can send replies while requests arrive. The
// returned channel delivers the result of receive.
//
// When the handler returns, the server cancels the context, interrupts any blocked read and waits for the goroutine.
func (c *call) receiveInBackground(receive func() error) <-chan error {
	ended := make(chan error, 1)
	c.receiving.Go(func() {
		defer c.releaseRequest()
		ended <- receive()
	})
	return ended
}

// unary turns a function that takes one request and returns one reply into a gRPC handler.
func unary[Request any, P interface {
	*Request
	proto.Message
}, Reply proto.Message](serve func(*call, P) (Reply, error),
) func(*call) error {
	return func(c *call) error {
		request := P(new(Request))
		if err := c.receiveOne(request); err != nil {
			return err
		}

		reply, err := serve(c, request)
		if err != nil {
			return err
		}
		return c.queue(reply)
	}
}

// queue buffers a reply until the next flush or the end of the call. If the buffer is full, it flushes first.
func (c *call) queue(m proto.Message) (err error) {
	for size := proto.Size(m); !c.hasCapacity(size); {
		if err := c.flush(); err != nil {
			return err
		}
	}

	if c.out, err = rpc.AppendMessage(c.out, m); err != nil {
		return rpc.NewStatus(rpc.Internal, fmt.Sprintf("The reply could not be encoded: %v", err))
	}
	return nil
}

// hasCapacity reports whether a reply of about size bytes fits in the send buffer. If not, the caller must flush and
// ask again. It never blocks, so it is safe to call while iterating over the store.
//
// This limits the memory that a slow client can tie up to held.Block bytes, or to one large reply for which memory has
// been reserved.
func (c *call) hasCapacity(size int) bool {
	fitsReservation := len(c.out) == 0 && size <= c.reserved
	if len(c.out)+size <= held.Block || fitsReservation {
		return true
	}
	c.blockedSize = size
	return false
}

// flush sends the buffered replies, and blocks while the client is too slow to accept them. If a reply was just refused
// for lack of buffer space, the caller can add it after flush returns.
func (c *call) flush() error {
	if err := c.write(); err != nil {
		return err
	}
	if c.replied && c.control.Flush() != nil {
		return context.Canceled
	}

	// If the next reply is large, wait until the server has memory for it.
	size := c.blockedSize
	c.blockedSize = 0
	if size <= held.Block {
		return c.ctx.Err()
	}

	var ok bool
	if c.outTransfer, ok = c.Memory.BeginWithin(c.ctx.Done(), int64(size), func() { _ = c.control.SetWriteDeadline(expiredDeadline) }); !ok {
		return errNoMemory
	}
	c.reserved = size
	return c.ctx.Err()
}

// write writes the buffered replies to the HTTP response, without flushing it, and empties the buffer.
func (c *call) write() error {
	for block := range slices.Chunk(c.out, held.Block) {
		c.replied = true
		if _, err := c.w.Write(block); err != nil {
			return context.Canceled
		}
		if c.outTransfer != nil {
			c.outTransfer.Advance()
		}
	}

	c.out = c.out[:0]
	if c.outTransfer != nil {
		c.outTransfer.End()
		c.out = nil
		c.outTransfer = nil
		c.reserved = 0
	}
	return nil
}

// wait sends the buffered replies and then blocks until signal fires. It returns an error if the call is canceled, its
// deadline expires or the server shuts down.
func (c *call) wait(signal <-chan struct{}) error {
	if err := c.flush(); err != nil {
		return err
	}
	if cap(c.out) > maxIdleBuffer {
		c.out = nil
	}

	select {
	case <-signal:
		return nil
	case <-c.ctx.Done():
		return c.ctx.Err()
	case <-c.shuttingDown:
		return errShuttingDown
	}
}

// maxIdleBuffer is the largest send buffer that an idle call keeps for reuse. A larger buffer is freed.
const maxIdleBuffer = 4 << 10

// These limits bound the work of discarding the remaining requests of a rejected append.
const (
	maxSkipped  = 16 << 20
	skipTimeout = time.Second
)

// skipRequests reads and discards the remaining requests of a rejected append. Otherwise, a client that is still
// sending may report a canceled call instead of the real error, as the .NET client does.
//
// It does nothing if the call has run out of time or memory, so that such a call ends at once.
func (c *call) skipRequests(callErr error) {
	var status *rpc.Status
	if c.method == nil || !c.method.clientStreaming || !errors.As(callErr, &status) ||
		status.Code == rpc.DeadlineExceeded || status.Code == rpc.ResourceExhausted {
		return
	}

	c.releaseRequest()
	if c.control.SetReadDeadline(time.Now().Add(skipTimeout)) == nil {
		_, _ = io.CopyN(io.Discard, c.body, maxSkipped) // the status is sent in any case
	}
}

// finish completes the call by sending any buffered replies, followed by the gRPC status for err.
func (c *call) finish(err error) {
	_ = c.write() // a failure means that the client has disconnected

	// End the call without a gRPC status if a trailer has a character that HTTP forbids, say from a stream name. This
	// imitates EventStoreDB, which does not escape its trailers.
	status := c.statusOf(err)
	switch fails := c.Node.Dialect.Generation >= core.Generation20 && slices.ContainsFunc(status.Trailers, invalidInHeader); {
	case fails && c.replied:
		_ = c.control.Flush()       // flush first, or the reset would discard the replies
		panic(http.ErrAbortHandler) // resets the call with INTERNAL_ERROR
	case fails:
		c.w.Header().Del("Content-Type")
		c.w.WriteHeader(http.StatusInternalServerError)
	case c.replied:
		status.Write(c.w.Header(), http.TrailerPrefix)
	default:
		status.Write(c.w.Header(), "")
	}
}

// invalidInHeader reports whether text has a character that a real server rejects in an HTTP header or trailer.
func invalidInHeader(text string) bool {
	return strings.ContainsFunc(text, func(r rune) bool { return r != '\t' && (r < ' ' || r > '~') })
}

// release cleans up after a call. It stops the goroutine that receives requests, if any, and returns all reserved
// memory.
func (c *call) release() {
	_ = c.control.SetReadDeadline(expiredDeadline) // interrupts a blocked read; fails only if the call is already over
	c.receiving.Wait()
	c.inTransfer.End()
	c.outTransfer.End()
}
