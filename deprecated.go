package eventstore

import (
	"context"

	"github.com/goeventstore/eventstore/internal/client/target"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
)

// This file holds the deprecated names, which keep working.

// From is the former name of [Checkpoint].
//
// Deprecated: use Checkpoint.
type From = Checkpoint

// All is the former name of [AllStreams].
//
// Deprecated: use AllStreams.
const All = AllStreams

// ErrWrongVersion is the former name of [ErrWrongExpectedVersion].
//
// Deprecated: use ErrWrongExpectedVersion.
var ErrWrongVersion = ErrWrongExpectedVersion

// WrongVersionError is the former name of [WrongExpectedVersionError].
//
// Deprecated: use WrongExpectedVersionError.
type WrongVersionError = WrongExpectedVersionError

// ReadOptions converts call options to read options.
//
// Deprecated: use Options.
func ReadOptions(opts []CallOption) []ReadOption {
	if len(opts) == 0 {
		return nil
	}
	return []ReadOption{Options(opts...)}
}

// Slice is a page of a stream.
//
// Deprecated: use ReadPage and Page, whose Next is a Checkpoint.
type Slice struct {
	Stream      string
	Events      []ResolvedEvent
	Next        int64 // where the next page in this direction starts; -1 at the end of a backward read
	Last        int64 // the number of the last event of the stream
	EndOfStream bool  // there are currently no more events in this direction; an empty page alone does not mean that
	Asked       int   // how many events the last request asked for
}

// ReadSlice reads one page of a stream.
//
// Deprecated: use ReadPage.
func (c *Client) ReadSlice(ctx context.Context, stream string, from Checkpoint, count int, opts ...ReadOption) (Slice, error) {
	if stream == AllStreams {
		return Slice{}, &OpError{Op: "read", Stream: stream, Err: argument("ReadSlice does not support %s: use ReadPage", AllStreams)}
	}
	p, asked, err := c.readPage(ctx, stream, from, count, opts)
	s := Slice{Stream: p.Stream, Events: p.Events, Next: -1, Last: p.Last, EndOfStream: p.End, Asked: asked}
	if n, ok := p.Next.Number(); ok {
		s.Next = n
	}
	return s, err
}

// AllSlice is a page of $all.
//
// Deprecated: use ReadPage and Page.
type AllSlice struct {
	Events []ResolvedEvent
	Next   Checkpoint // where the next page in this direction starts
	End    bool       // there are currently no more events in this direction; an empty page alone does not mean that
	Asked  int        // how many events the last request asked for
}

// ReadAllSlice reads one page of $all.
//
// Deprecated: use ReadPage with the stream AllStreams.
func (c *Client) ReadAllSlice(ctx context.Context, from Checkpoint, count int, opts ...ReadOption) (AllSlice, error) {
	p, asked, err := c.readPage(ctx, AllStreams, from, count, opts)
	return AllSlice{Events: p.Events, Next: p.Next, End: p.End, Asked: asked}, err
}

// Exchange is a request with many replies.
//
// Deprecated: use package subscription or persistent.
type Exchange = transport.Exchange

// Window limits how much an Exchange buffers until Recv is called.
//
// Deprecated: use package subscription or persistent.
type Window = transport.Window

// Open sends a request and returns when its first reply has arrived.
//
// Deprecated: use package subscription or persistent. For a request with a single reply, use Call.
func (c *Client) Open(ctx context.Context, r messages.Request, w Window, opts ...CallOption) (*Exchange, error) {
	return c.Transport(opts...).Open(ctx, r, w)
}

// HTTPSide describes how to reach the HTTP API of a server.
//
// Deprecated: use package admin.
type HTTPSide = target.HTTPSide
