package eventstore

import (
	"context"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// PendingWrite is an append that AppendAsync has started. Only one goroutine at a time may use it.
type PendingWrite struct {
	c      *Client
	call   *transport.Write // nil when the result is known
	result WriteResult
	err    error
}

// AppendAsync is Append without waiting for the reply. It returns at once, unless the limit of WithMaxInFlight or
// WithMaxInFlightBytes is reached. Then it waits until other calls end. The append fails when ctx ends, also after
// AppendAsync has returned.
//
// Pending appends to one stream share requests. Those that succeed are stored in the order of the calls. The exception
// is appends with Any or StreamExists whose event ids the caller has chosen: a retry, or a server from 20.6 on, can change
// their order among each other. Appends to different streams can overtake each other. docs/reference/appends.md has the details.
//
// Do not change the events or their data before Wait has returned the result.
func (c *Client) AppendAsync(ctx context.Context, stream string, expected ExpectedVersion, events []EventData, opts ...CallOption) *PendingWrite {
	call, err := c.newAppend(stream, expected, events, opts)
	if err != nil {
		return &PendingWrite{err: err}
	}
	if err := c.transport.EnterAppend(ctx, call); err != nil {
		call.Recycle()
		return &PendingWrite{err: &OpError{Op: "append", Stream: stream, Err: err}}
	}
	if len(opts) > 0 {
		call.Caller = opts
	}
	call.Start(ctx)
	return &PendingWrite{c: c, call: call}
}

// Wait waits for the reply and returns what Append would return. Later calls return the same result. If ctx ends
// first, Wait returns the error of ctx. The append continues, and Wait can be called again.
func (p *PendingWrite) Wait(ctx context.Context) (WriteResult, error) {
	call := p.call
	if call == nil {
		return p.result, p.err
	}
	if !call.Wait(ctx) {
		return WriteResult{}, &OpError{Op: "wait for append", Stream: call.Append.Stream, Unknown: true, Err: pause.ContextError(ctx, nil)}
	}
	opts, _ := call.Caller.([]CallOption)
	p.result, p.err = p.c.appendResult(call.Context(), call, call.Err(), opts) //nolint:contextcheck // the append has a context of its own
	p.call = nil
	call.Recycle()
	return p.result, p.err
}
