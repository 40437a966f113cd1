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

// Limits of an append.
const (
	maxDraftData   = 1 << 20  // the default of MaxAppendSize in 23.10; that of 26.1 is above the next limit
	maxDraftSize   = 64 << 20 // see draft.size
	draftEventSize = 128      // about the memory of an event without its type, data and metadata
	maxDraftStream = 32 << 10 // the name of its stream
)

// draft is an append or a delete, from its first request to its outcome.
type draft struct {
	request  *core.Request // nil once the writer has it, or after discard
	stream   string
	expect   rpc.Expectation
	expected int64 // as the writer takes it

	data     int           // what counts toward MaxAppendSize
	tooLarge proto.Message // for a batch: the detail of the status with which add has refused it for its size
	size     int           // about the memory that it needs
	transfer *held.Transfer
	counted  int // the size of transfer

	outcome core.Outcome
}

// begin checks the options and the permission of the user.
func (d *draft) begin(c *call, o *rpc.WriteOptions, names *messages.Names, right access.Right) *rpc.Status {
	if len(o.Stream) > maxDraftStream {
		return invalidRequest("The stream name has %d bytes. The limit is %d.", len(o.Stream), maxDraftStream)
	}
	d.stream, d.expect, d.size = dotnet.DecodeUTF8(names.String(o.Stream)), o.Expect, len(o.Stream)
	switch o.Expect {
	case rpc.ExpectNumber:
		d.expected = o.Number // the largest number is -1, and stands for no stream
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
		return c.refuseNoName(o.HasStream)
	case o.Number < core.ExpectNoStream:
		return invalidRequest("The expected version %d is too large.", uint64(o.Number))
	case !c.Node.Access.Allowed(c.user, d.stream, right):
		return errDenied
	case !c.Node.GRPCRules.ValidWrite(&messages.Append{Stream: d.stream}):
		return invalidRequest("The stream name %q is not allowed.", d.stream)
	}
	r := c.Node.NewRequest()
	r.Command, r.GRPC, r.Write.Stream, r.Write.Expected = messages.WriteEvents, true, d.stream, d.expected
	d.request = r
	return nil
}

// add checks an event and copies it.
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
		if status := d.count(c); status != nil {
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
	if size > cap(r.Body)-len(r.Body) { // all events move, so that the old memory is freed
		r.Body, added = slices.Grow(r.Body, size)[:0], events
	}
	for i := range added {
		e := &added[i]
		e.Data, e.Metadata = d.keep(e.Data), d.keep(e.Metadata)
	}
	return nil
}

// checkSize counts an event toward the limits of an append. 23.10 counts only its data.
func (d *draft) checkSize(c *call, e *messages.NewEvent) *rpc.Status {
	rules := c.Node.Dialect
	size, limit := len(e.Data), cmp.Or(rules.MaxAppendSize, maxDraftData)
	if rules.CountsWholeEvents {
		size = core.EventSize(e)
	}
	if c.kurrent() {
		size, limit = core.EventSize(e), cmp.Or(rules.MaxAppendSize, math.MaxInt)
	}
	switch d.data += size; {
	case rules.MaxAppendEventSize > 0 && size > rules.MaxAppendEventSize:
		return d.eventTooLarge(e.ID.String(), size, rules.MaxAppendEventSize)
	case d.data > limit:
		return d.appendTooLarge(limit)
	case d.size > maxDraftSize:
		return d.appendTooLarge(maxDraftSize)
	}
	return nil
}

// keep returns a copy of b in the body of the request.
func (d *draft) keep(b []byte) []byte {
	r := d.request
	r.Body = append(r.Body, b...)
	return r.Body[len(r.Body)-len(b):]
}

// count makes the draft count in c.Memory, and waits for room there. If its client is idle while others need the memory,
// the call ends.
func (d *draft) count(c *call) *rpc.Status {
	if d.transfer != nil {
		if d.transfer.Advance(); d.size <= d.counted {
			return nil
		}
	}
	d.counted = max(d.size+d.size/4, held.Block)
	larger, ok := c.Memory.BeginWithin(c.ctx.Done(), int64(d.counted), func() {
		_, _ = c.control.SetReadDeadline(past), c.control.SetWriteDeadline(past) // the call may wait for either
	})
	d.transfer.End()
	if d.transfer = larger; !ok {
		return errNoMemory
	}
	return nil
}

// discard frees a draft that the writer has not got.
func (d *draft) discard(c *call) {
	if d.request != nil {
		c.Node.Release(d.request)
		d.request = nil
		d.transfer.End()
	}
}

// submit passes the draft to the writer. The requester has to call answered.
func (d *draft) submit(c *call, requester core.Requester) {
	if d.transfer != nil {
		d.transfer.Received()
	}
	r := d.request
	d.request, r.Requester = nil, requester
	c.Node.Submit(r)
}

// answered takes the outcome. The writer calls it.
func (d *draft) answered(outcome *core.Outcome) {
	d.outcome = *outcome
	d.transfer.End()
}

// written returns the result of a successful append.
func (d *draft) written() rpc.Written {
	a := &d.outcome.Answer
	return rpc.Written{Last: a.Last, Commit: a.Commit, Prepare: a.Prepare}
}

// takesWrites returns nil if this node takes the writes of a call. A follower forwards them, unless the client requires
// the leader.
func (c *call) takesWrites(requiresLeader bool) error {
	if state, _ := c.Host.Role(); requiresLeader || state == quorum.ReadOnlyReplica {
		return c.leaderOnly()
	}
	return nil
}

// Refusals of an append.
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
