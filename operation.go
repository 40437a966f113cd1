package eventstore

import (
	"cmp"
	"context"
	"fmt"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/admission"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
)

// operation is one call of a public method, from its first request to its last. Shutdown waits for it as a whole, it
// counts once for WithMaxInFlight, and its error names the method.
//
// A method that is built from other methods passes them the options that it gets from run. They then become steps of
// its operation, which need no slot and go on during Shutdown.
type operation struct {
	transport    *transport.Transport
	name, stream string // as in OpError
	options      callOptions
	invalid      error // why an option or an argument is invalid

	slot slotKind
	size int64 // the bytes of the events of a writeSlot
}

// parent is what a step inherits from its operation. Only this file decides that.
type parent struct {
	isAdmitted bool // Shutdown waits for the operation, so the step goes on meanwhile
	hasSlot    bool // the step takes no slot of its own
}

// slotKind says how an operation counts against the client's limits.
type slotKind uint8

const (
	plainSlot slotKind = iota // one slot of WithMaxInFlight
	writeSlot                 // one slot, and its size of WithMaxInFlightBytes
	// slotPerStep leaves it to the steps to take slots. It is for an operation that waits for something else before its
	// requests, such as room for a large page, and must not keep other calls out meanwhile.
	slotPerStep
)

// newOperation describes an operation. checks are the results of checking its arguments.
func (c *Client) newOperation(name, stream string, opts []CallOption, checks ...error) operation {
	o, err := c.callOptions(opts)
	return operation{transport: c.transport, name: name, stream: stream, options: o, invalid: cmp.Or(err, cmp.Or(checks...))}
}

// newRead describes an operation that has read options, and returns those too.
func (c *Client) newRead(name, stream string, opts []ReadOption) (readOptions, operation) {
	o, err := c.readOptions(stream, opts)
	return o, operation{transport: c.transport, name: name, stream: stream, options: o.callOptions, invalid: err}
}

// writing returns the operation as one that stores events of the given size.
func (op operation) writing(size int64) operation {
	op.slot = writeSlot
	op.size = size
	return op
}

// withSlotPerStep returns the operation as one whose steps each take a slot.
func (op operation) withSlotPerStep() operation {
	op.slot = slotPerStep
	return op
}

// run carries out the operation with f, which gets the options for its steps. Any error is an *OpError.
func (op operation) run[T any](ctx context.Context, f func(o callOptions) (T, error)) (result T, err error) {
	permit := op.transport.Limits.NewPermit()
	defer permit.Release()
	if err := op.begin(ctx, &permit); err != nil {
		return result, op.fail(err)
	}

	result, err = f(op.stepOptions())
	return result, op.fail(err)
}

// do is run for an operation without a result.
func (op operation) do(ctx context.Context, f func(o callOptions) error) error {
	_, err := op.run(ctx, func(o callOptions) (struct{}, error) { return struct{}{}, f(o) })
	return err
}

// begin admits the operation, and waits for its slot. The caller releases the permit, even after an error.
func (op *operation) begin(ctx context.Context, permit *admission.Permit) error {
	t := op.transport
	switch {
	case op.invalid != nil:
		return op.invalid
	case op.slot == writeSlot && t.ReadOnly:
		return ErrReadOnly
	case ctx.Err() != nil:
		return pause.ContextError(ctx, nil)
	}

	if !op.options.parent.isAdmitted && !permit.Admit() {
		return ErrClosed
	}
	if op.slot == writeSlot {
		if err := t.CheckCredentials(ctx, op.options.credentials); err != nil {
			return err
		}
	}

	switch {
	// A step takes no bytes either, because the writes that have them may be waiting for the slot of its operation.
	case op.options.parent.hasSlot, op.slot == slotPerStep:
		return nil
	case op.slot == writeSlot:
		return permit.TakeWrite(ctx, op.size)
	}
	return permit.TakeSlot(ctx)
}

// stepOptions returns the options for the steps of the operation.
func (op *operation) stepOptions() callOptions {
	o := op.options
	o.parent.isAdmitted = true
	o.parent.hasSlot = o.parent.hasSlot || op.slot != slotPerStep
	return o
}

// step returns a step of the operation that sends a request itself, instead of calling a public method.
func (op operation) step() operation {
	op.options = op.stepOptions()
	op.slot = plainSlot
	return op
}

// stepOf returns the options for a read that belongs to an append. The transport asks for such reads.
func stepOf(m *messages.Append, credentials []byte) callOptions {
	return callOptions{credentials: credentials, anyNode: !m.RequireLeader, parent: parent{isAdmitted: true, hasSlot: true}}
}

// fail returns err as the error of the operation, or nil for nil.
func (op *operation) fail(err error) error { return errorOf(op.name, op.stream, err) }

// errorOf returns err as the error of the operation with the given name and stream, or nil for nil.
func errorOf(name, stream string, err error) error {
	if err == nil {
		return nil
	}

	named := asOpError(err)
	named.Op = name
	named.Stream = stream
	return named
}

// asOpError returns the error of a step as an OpError that the caller may change.
func asOpError(err error) *OpError {
	if ofStep, ok := err.(*OpError); ok { //nolint:errorlint // a wrapped one is only the cause, and may be of another call
		return new(*ofStep)
	}
	return &OpError{Err: err}
}

// withAdvice adds a sentence to the error of a step.
func withAdvice(err error, advice string) error {
	advised := asOpError(err)
	advised.Err = fmt.Errorf("%w; %s", advised.Err, advice)
	return advised
}

// inDoubt returns the error of a step as that of an operation whose earlier steps may have changed something.
func inDoubt(err error) error {
	doubted := asOpError(err)
	doubted.Unknown = true
	return doubted
}

// withContextError returns the error of a step, which becomes the last failure of the error of ctx if that is done.
func withContextError(ctx context.Context, err error) error {
	ended := asOpError(err)
	if ctx.Err() != nil {
		ended.Err = pause.ContextError(ctx, ended.Err)
	}
	return ended
}

// roundTrip sends one request of an operation, and passes the completed call to decode. It recycles the call.
func roundTrip[T any](ctx context.Context, call *transport.Call, decode func() (T, error)) (result T, err error) {
	defer call.Recycle()

	err = call.Do(ctx)
	if err == nil {
		result, err = decode()
	}
	if err != nil {
		return result, callError(call, err)
	}
	return result, nil
}
