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

// call is a call in progress. One goroutine receives its requests, and one sends its replies. That is the same one
// unless the method uses receiveBeside.
type call struct {
	*Server
	ctx     context.Context //nolint:containedctx // the context of this call
	request *http.Request
	w       http.ResponseWriter
	control *http.ResponseController
	method  *method
	user    *access.User // nil for an anonymous user

	body      io.Reader // that of the request; a method with many requests puts a buffer before it
	head      [rpc.HeadSize]byte
	in        []byte         // the last request
	received  *held.Transfer // counts in if it is large
	receiving sync.WaitGroup // the goroutine of receiveBeside

	out      []byte         // replies with their heads that are not sent yet
	sending  *held.Transfer // counts out if it is large
	reserved int            // the size that sending counts
	wanted   int            // the size of the reply for which room has returned false
	replied  bool           // the headers were sent
}

// next returns the next request, and io.EOF after the last one. The bytes stay valid until the next call.
func (c *call) next() ([]byte, error) {
	c.forget()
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
		if c.received, ok = c.Memory.BeginWithin(c.ctx.Done(), size, func() { _ = c.control.SetReadDeadline(past) }); !ok {
			return nil, errNoMemory
		}
	}
	c.in = slices.Grow(c.in[:0], int(size))[:size]
	for block := range slices.Chunk(c.in, held.Block) {
		if _, err := io.ReadFull(c.body, block); err != nil {
			return nil, readFailure(err)
		}
		if c.received != nil {
			c.received.Advance()
		}
	}
	if c.received != nil {
		c.received.Received()
	}
	return c.in, nil
}

// forget frees the last request if it is large. A call does that before it waits for its client, because nothing else
// takes the memory of a complete request back.
func (c *call) forget() {
	if c.received.End(); c.received != nil {
		c.in, c.received = nil, nil
	}
}

// past is a deadline that has passed.
var past = time.Unix(1, 0)

// readFailure returns the status for a request that could not be read.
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
	b, err := c.next()
	if err != nil {
		return err
	}
	defer c.forget() // m has copies
	return undecodable(proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, m))
}

// receiveOne is receive for a request that must be there.
func (c *call) receiveOne(m proto.Message) error {
	err := c.receive(m)
	if c.in = nil; errors.Is(err, io.EOF) {
		return readFailure(err)
	}
	return err
}

// undecodable returns the status for a request that could not be decoded, nil if err is nil.
func undecodable(err error) error {
	if err == nil {
		return nil
	}
	return rpc.NewStatus(rpc.Internal, fmt.Sprintf("The request could not be decoded: %v", err))
}

// receiveBeside runs a function that receives the requests in a second goroutine. The channel gets its error. When the
// method returns, the function gets an error from next and an ended context, and the call waits for it.
func (c *call) receiveBeside(receive func() error) <-chan error {
	ended := make(chan error, 1)
	c.receiving.Go(func() {
		defer c.forget()
		ended <- receive()
	})
	return ended
}

// unary returns the function of a method with one request and one reply.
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

// queue adds a reply to those that the next flush sends. The end of the call sends them too.
func (c *call) queue(m proto.Message) (err error) {
	for size := proto.Size(m); !c.room(size); {
		if err := c.flush(); err != nil {
			return err
		}
	}
	if c.out, err = rpc.AppendMessage(c.out, m); err != nil {
		return rpc.NewStatus(rpc.Internal, fmt.Sprintf("The reply could not be encoded: %v", err))
	}
	return nil
}

// room reports whether a reply of about this size may be appended to c.out now. If not, the caller calls flush and asks
// again. So a call holds at most held.Block bytes for a client that does not read, or one large reply that counts in
// c.Memory. room never waits, so the store may call it.
func (c *call) room(size int) bool {
	if len(c.out)+size <= held.Block || len(c.out) == 0 && size <= c.reserved {
		return true
	}
	c.wanted = size
	return false
}

// flush sends the replies in c.out, and waits until the client has room for them. If room has refused a large reply,
// flush then waits for its memory.
func (c *call) flush() error {
	if err := c.write(); err != nil {
		return err
	}
	if c.replied && c.control.Flush() != nil {
		return context.Canceled
	}
	size := c.wanted
	if c.wanted = 0; size <= held.Block {
		return c.ctx.Err()
	}
	var ok bool
	if c.sending, ok = c.Memory.BeginWithin(c.ctx.Done(), int64(size), func() { _ = c.control.SetWriteDeadline(past) }); !ok {
		return errNoMemory
	}
	c.reserved = size
	return c.ctx.Err()
}

// write passes c.out to the connection.
func (c *call) write() error {
	for block := range slices.Chunk(c.out, held.Block) {
		c.replied = true
		if _, err := c.w.Write(block); err != nil {
			return context.Canceled
		}
		if c.sending != nil {
			c.sending.Advance()
		}
	}
	c.out = c.out[:0]
	if c.sending.End(); c.sending != nil {
		c.out, c.sending, c.reserved = nil, nil, 0
	}
	return nil
}

// wait sends the replies in c.out, and then waits for a signal. It returns an error if the call has to end.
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
	case <-c.ending:
		return errShuttingDown
	}
}

// maxIdleBuffer bounds the buffer that a call keeps while it waits.
const maxIdleBuffer = 4 << 10

// Limits of skipRequests.
const (
	maxSkipped  = 16 << 20
	skipTimeout = time.Second
)

// skipRequests reads and discards the remaining requests of an append that was refused. A client that still sends when
// the status arrives may report a canceled call instead of the refusal, as that for .NET does. A call that has run out
// of time or memory ends at once.
func (c *call) skipRequests(refusal error) {
	var status *rpc.Status
	if c.method == nil || !c.method.manyRequests || !errors.As(refusal, &status) ||
		status.Code == rpc.DeadlineExceeded || status.Code == rpc.ResourceExhausted {
		return
	}
	c.forget()
	if c.control.SetReadDeadline(time.Now().Add(skipTimeout)) == nil {
		_, _ = io.CopyN(io.Discard, c.body, maxSkipped) // the status is sent in any case
	}
}

// end sends the remaining replies and the status.
func (c *call) end(err error) {
	_ = c.write() // if it fails, the client is gone
	status := c.statusOf(err)
	switch fails := c.Node.Dialect.Generation >= core.Generation20 && slices.ContainsFunc(status.Trailers, invalidInHeader); {
	case fails && c.replied:
		_ = c.control.Flush()       // a reset would discard the replies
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

// invalidInHeader reports whether the web server of a real server refuses a string as the value of a header or a trailer.
// Real servers put names there without escaping them, and the call then ends without a status.
func invalidInHeader(text string) bool {
	return strings.ContainsFunc(text, func(r rune) bool { return r != '\t' && (r < ' ' || r > '~') })
}

// release waits for the goroutine of receiveBeside, and frees the memory of the call.
func (c *call) release() {
	_ = c.control.SetReadDeadline(past) // it fails only if the call has ended
	c.receiving.Wait()
	c.received.End()
	c.sending.End()
}
