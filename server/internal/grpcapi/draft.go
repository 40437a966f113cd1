package grpcapi

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/held"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// These limits apply to each append to a single stream.
const (
	maxDraftData   = 1 << 20  // EventStoreDB 23.10's default limit on event data; KurrentDB's exceeds maxDraftSize
	maxDraftSize   = 64 << 20 // the most memory that one append may use
	draftEventSize = 128      // the estimated memory of an event, excluding its type, data and metadata
	maxDraftStream = 32 << 10 // the maximum length of the stream name in bytes
)

// draft is an append or a delete in progress. It collects the client's requests, and later holds the result.
type draft struct {
	request  *core.Request // nil once the write has been submitted or discarded
	stream   string
	expect   rpc.Expectation
	expected int64 // the expected version: an event number, or a constant such as core.ExpectAny

	dataBytes int           // the bytes counted toward the MaxAppendSize setting so far
	tooLarge  proto.Message // the error detail for a BatchAppend reply, set when a size limit is exceeded
	size      int           // the estimated memory use in bytes
	transfer  *held.Transfer
	reserved  int // the number of bytes reserved in the server's memory budget

	outcome core.Outcome
}

// begin validates the options of a write and the user's permission, and then creates the request to be submitted.
func (d *draft) begin(c *call, o *rpc.WriteOptions, names *messages.Names, right access.Right) *rpc.Status {
	if len(o.Stream) > maxDraftStream {
		return invalidRequest("The stream name has %d bytes. The limit is %d.", len(o.Stream), maxDraftStream)
	}

	d.stream = dotnet.DecodeUTF8(names.String(o.Stream))
	d.expect = o.Expect
	d.size = len(o.Stream)
	switch o.Expect {
	case rpc.ExpectNumber:
		d.expected = o.Number // the largest uint64 arrives as -1, which means "no stream"
	case rpc.ExpectNoStream:
		d.expected = core.ExpectNoStream
	case rpc.ExpectAny:
		d.expected = core.ExpectAny
	case rpc.ExpectExists:
		d.expected = core.ExpectStreamExists
	default:
		return rpc.NewStatus(rpc.InvalidArgument, "The request has no expected version.")
	}

	switch {
	case d.stream == "":
		return c.noStreamNameError(o.HasStream)
	case o.Number < core.ExpectNoStream:
		return invalidRequest("The expected version %d is too large.", uint64(o.Number))
	case !c.Node.Access.Allowed(c.user, d.stream, right):
		return errDenied
	case !c.Node.GRPCRules.ValidWrite(&messages.Append{Stream: d.stream}):
		return invalidRequest("The stream name %q is not allowed.", d.stream)
	}

	r := c.Node.NewRequest()
	r.Command = messages.WriteEvents
	r.GRPC = true
	r.Write.Stream = d.stream
	r.Write.Expected = d.expected
	d.request = r
	return nil
}

// add validates an event and adds a copy of it to the append.
func (d *draft) add(c *call, e *rpc.ProposedEvent) *rpc.Status {
	size := len(e.Data) + len(e.Metadata)
	d.size += size + len(e.Type) + draftEventSize

	switch {
	case !e.HasType:
		return errNoEventType
	case !e.HasContentType:
		return errNoContentType
	}
	if status := d.checkSize(c, &e.NewEvent); status != nil {
		return status
	}

	if d.size > held.Block {
		if status := d.reserveMemory(c); status != nil {
			return status
		}
	}

	r := d.request
	events := append(r.Write.Events, e.NewEvent) //nolint:gocritic // it is assigned in the next line
	r.Write.Events = events
	added := events[len(events)-1:]
	if !c.Node.GRPCRules.ValidEvents(added) {
		return invalidRequest("Event %d of the append is not valid. It needs an id and a type, and must be smaller than 16 MiB.", len(events))
	}

	// Copy the payload, because the next request overwrites it. If the buffer has to grow, copy the earlier events too,
	// so that the old buffer can be freed.
	if size > cap(r.Body)-len(r.Body) {
		r.Body = slices.Grow(r.Body, size)[:0]
		added = events
	}
	for i := range added {
		e := &added[i]
		e.Data = d.copyToBody(e.Data)
		e.Metadata = d.copyToBody(e.Metadata)
	}
	return nil
}

// checkSize adds an event's size to the running total, and fails if the event or the append is too large.
func (d *draft) checkSize(c *call, e *messages.NewEvent) *rpc.Status {
	// EventStoreDB 23.10 counts only an event's data. From 24.10.4 on, its type and metadata count as well.
	rules := c.Node.Dialect
	size, limit := len(e.Data), cmp.Or(rules.MaxAppendSize, maxDraftData)
	if rules.CountsWholeEvents {
		size = core.EventSize(e)
	}
	if c.kurrent() {
		size = core.EventSize(e)
		limit = cmp.Or(rules.MaxAppendSize, math.MaxInt)
	}

	d.dataBytes += size
	switch {
	case rules.MaxAppendEventSize > 0 && size > rules.MaxAppendEventSize:
		return d.eventTooLarge(e.ID.String(), size, rules.MaxAppendEventSize)
	case d.dataBytes > limit:
		return d.appendTooLarge(limit)
	case d.size > maxDraftSize:
		return d.appendTooLarge(maxDraftSize)
	}
	return nil
}

// copyToBody copies b into the request's own buffer and returns the copy.
func (d *draft) copyToBody(b []byte) []byte {
	r := d.request
	r.Body = append(r.Body, b...)
	return r.Body[len(r.Body)-len(b):]
}

// reserveMemory reserves the append's memory in the server-wide budget, and waits if the budget is exhausted. When
// memory is short, the server may take it back by aborting a client that stalls in the middle of its append. Waiting
// here counts as stalling too, so an append that already holds memory may be aborted after held.IdleAfter.
func (d *draft) reserveMemory(c *call) *rpc.Status {
	if d.transfer != nil {
		d.transfer.Advance()
		if d.size <= d.reserved {
			return nil
		}
	}

	d.reserved = max(d.size+d.size/4, held.Block)
	larger, ok := c.Memory.BeginWithin(c.ctx.Done(), int64(d.reserved), func() {
		// The call may be blocked on either a read or a write.
		_ = c.control.SetReadDeadline(expiredDeadline)
		_ = c.control.SetWriteDeadline(expiredDeadline)
	})
	d.transfer.End()
	d.transfer = larger
	if !ok {
		return errNoMemory
	}
	return nil
}

// discard frees the resources of an abandoned write. It does nothing if the write has been submitted.
func (d *draft) discard(c *call) {
	if d.request != nil {
		c.Node.Release(d.request)
		d.request = nil
		d.transfer.End()
	}
}

// submit hands the write to the node to be stored. When the result arrives, requester must pass it to d.setOutcome.
func (d *draft) submit(c *call, requester core.Requester) {
	if d.transfer != nil {
		d.transfer.Received()
	}
	r := d.request
	d.request = nil
	r.Requester = requester
	c.Node.Submit(r)
}

// setOutcome records the result of the write and releases its reserved memory. It runs on the node's writer goroutine.
func (d *draft) setOutcome(outcome *core.Outcome) {
	d.outcome = *outcome
	d.transfer.End()
}

// written returns the result of a successful append.
func (d *draft) written() rpc.Written {
	a := &d.outcome.Answer
	return rpc.Written{Last: a.Last, Commit: a.Commit, Prepare: a.Prepare}
}

// checkAcceptsWrites returns an error if the client must send its writes to another node. A follower accepts writes and
// forwards them, unless the client requires the leader. A read-only replica never accepts them.
func (c *call) checkAcceptsWrites(requiresLeader bool) error {
	if state, _ := c.Host.Role(); requiresLeader || state == quorum.ReadOnlyReplica {
		return c.leaderOnly()
	}
	return nil
}

// These errors reject an append in which an event lacks a required property.
var (
	errNoEventType   = missingProperty("type")
	errNoContentType = missingProperty("content-type")
)

func missingProperty(name string) *rpc.Status {
	return rpc.NewStatus(rpc.InvalidArgument, "Required Metadata Property '"+name+"' is missing",
		exception, "missing-required-metadata-property", "required-metadata-properties", "type,content-type")
}

func (d *draft) eventTooLarge(id string, size, limit int) *rpc.Status {
	d.tooLarge = &rpcpb.BatchReply_EventTooLarge{Id: id, Size: uint32(size), Limit: uint32(limit)}
	return rpc.NewStatus(rpc.InvalidArgument, fmt.Sprintf("Event with Id: %s, Size: %d, exceeds Maximum Append Event Size of %d.", id, size, limit),
		exception, "maximum-append-event-size-exceeded", "maximum-append-event-size", strconv.Itoa(limit),
		"event-id", id, "proposed-append-event-size", strconv.Itoa(size))
}

func (d *draft) appendTooLarge(limit int) *rpc.Status {
	d.tooLarge = &rpcpb.BatchReply_TooLarge{Limit: uint32(limit)}
	return rpc.NewStatus(rpc.InvalidArgument, fmt.Sprintf("Maximum Append Size of %d Exceeded.", limit),
		exception, "maximum-append-size-exceeded", "maximum-append-size", strconv.Itoa(limit))
}
