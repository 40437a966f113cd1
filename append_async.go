package eventstore

import (
	"context"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// PendingWrite is an append that was started by [Client.AppendAsync]. It is not safe for concurrent use.
type PendingWrite struct {
	c      *Client
	call   *transport.Write // nil when the result is known
	result WriteResult
	err    error
}

// AppendAsync is like [Client.Append] but returns without waiting for the reply. Call [PendingWrite.Wait] to get the
// result, and do not modify the events or their data until you have it. AppendAsync blocks only while the client is at
// the limit set by [WithMaxInFlight] or [WithMaxInFlightBytes]. The context applies to the whole append, so canceling
// it fails the append even after AppendAsync has returned.
//
// Pending appends to the same stream are batched, and those that succeed are stored in the order of the calls. The
// exception is appends with [Any] or [StreamExists] whose event IDs the caller set: a retry, or a server from 20.6 on,
// can reorder those among themselves. There is no ordering between different streams. See docs/reference/appends.md,
// "Batching and ordering".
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

// Wait blocks until the append completes and returns what [Client.Append] would have returned. Later calls return the
// same result. If ctx is done first, the error wraps the context's error, but the append continues and you can call
// Wait again.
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
