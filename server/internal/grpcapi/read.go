package grpcapi

import (
	"cmp"
	"fmt"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// readCall holds the state of a Read call, which is either a plain read or a subscription.
//
// The call works in steps. Each step reads at most as many events as fit in the send buffer, and then sends them.
// Between steps the call only has to remember its position, so a slow client costs the server little.
type readCall struct {
	*call
	options *rpcpb.ReadRequest_Options
	stream  string // empty when reading $all
	events  eventWriter
	live    bool // true once a subscription has caught up

	reader  core.Reader // the snapshot of the log that the current step reads
	stopped bool        // the current step stopped early, so there may be more events to read
	failed  error       // the error that stopped the current step, if any
}

// maxStepRecords is the most records that a read examines in one go. Without this limit, a long scan would not notice
// that its call was canceled.
const maxStepRecords = 4096

// realServerPageSize is the number of events that EventStoreDB reads at a time. Some of its replies depend on where a
// page ends, so we use the same size to produce those replies.
const realServerPageSize = 32

// readOrSubscribe handles the Read method, which serves both reads and subscriptions.
func (c *call) readOrSubscribe() error {
	var request rpcpb.ReadRequest
	if err := c.receiveOne(&request); err != nil {
		return err
	}
	o := request.GetOptions()
	if err := c.checkRead(o); err != nil {
		return err
	}

	r := &readCall{
		call:    c,
		options: o,
		stream:  dotnet.DecodeUTF8(string(o.GetStream().GetName().GetName())),
		events:  eventWriter{call: c, textIDs: o.GetIds().GetText() != nil},
	}
	if err := r.beginStep(); err != nil {
		return err
	}

	if r.namesIndex() {
		return r.serveIndex()
	}

	subscribe := o.GetSubscribe() != nil
	if state, _ := c.Host.Role(); !subscribe && c.requiresLeader() && !c.Node.Dialect.ReadsAsLeader(state) {
		if err := c.leaderOnly(); err != nil {
			return err
		}
	}

	switch {
	case subscribe && r.stream == "":
		return r.subscribe(&logCursor{readCall: r})
	case subscribe:
		return r.subscribe(&streamCursor{readCall: r})
	case r.stream == "":
		return r.readAll()
	}
	return r.readStream()
}

// checkRead returns an error if a read request lacks a required option, or combines options that are incompatible.
func (c *call) checkRead(o *rpcpb.ReadRequest_Options) error {
	stream, subscribe, filtered := o.GetStream() != nil, o.GetSubscribe() != nil, o.GetFilter() != nil
	name := func(set, first bool, a, b string) string {
		switch {
		case !set:
			return "None"
		case first:
			return a
		}
		return b
	}

	switch {
	case o == nil:
		return errOptionsMissing
	case o.GetSource() == nil:
		return rpc.NewStatus(rpc.InvalidArgument, "The request names neither a stream nor $all.")
	case stream && len(o.GetStream().GetName().GetName()) == 0:
		return c.noStreamNameError(o.GetStream().GetName() != nil)
	case o.GetExtent() == nil, o.GetSelection() == nil, stream && filtered, subscribe && o.GetBackward():
		return rpc.NewStatus(rpc.InvalidArgument, fmt.Sprintf("The combination of (%s, %s, %s, %s) is invalid.",
			name(true, stream, "Stream", "All"), name(o.GetExtent() != nil, subscribe, "Subscription", "Count"),
			name(true, o.GetBackward(), "Backwards", "Forwards"), name(o.GetSelection() != nil, filtered, "Filter", "NoFilter")))
	case o.GetIds() == nil:
		return rpc.NewStatus(rpc.InvalidArgument, "The request has no uuid_option.")
	case o.GetStream().GetFrom() == nil && o.GetAll().GetFrom() == nil:
		return invalidRequest("The request has no start position.")
	}
	return nil
}

// beginStep takes a fresh snapshot of the log for the next batch of events. It checks the user's read permission each
// time, because the permission can be revoked during a long call.
func (r *readCall) beginStep() error {
	r.reader = r.Node.GRPCReader(r.user)
	r.stopped = false
	if !r.Node.Access.Allowed(r.user, cmp.Or(r.stream, access.AllStreams), access.Read) {
		return errDenied
	}
	return nil
}

// nextStep sends the buffered replies and prepares to read more events. If a subscription has run out of events, it
// first waits for signal to announce a commit. A plain read passes a nil signal.
func (r *readCall) nextStep(signal <-chan struct{}) error {
	if r.stopped || signal == nil {
		if err := r.flush(); err != nil {
			return err
		}
		select {
		case <-r.shuttingDown:
			return errShuttingDown
		default:
		}
	} else if err := r.wait(signal); err != nil {
		return err
	}

	return r.beginStep()
}

// addEvent adds an event to the send buffer. It returns false if the buffer is full or an error occurred, which it
// stores in r.failed. After a full buffer, the caller must flush and resume at this event.
func (r *readCall) addEvent(e *store.Record) bool {
	out, allowed, err := r.reader.Deliverable(e, r.options.GetResolveLinks(), r.live)
	added := false
	switch {
	case err != nil:
	case !allowed:
		err = errDenied
	default:
		added, err = r.events.add(&out, e.Position(), noRetries)
	}

	r.stopped = !added
	r.failed = err
	return added
}

// startNumber returns the event number at which the client wants to start, or -1 for the end of the stream.
func (r *readCall) startNumber() int64 {
	if r.options.GetStream().GetEnd() != nil {
		return -1
	}
	return int64(r.options.GetStream().GetNumber())
}

// readStream serves a read of a single stream.
func (r *readCall) readStream() error {
	left, sendNumbers := r.options.GetCount(), r.options.GetControl().GetCompatibility() >= 1

	// Use EventStoreDB's size for the first page. If that page is empty, say because old events were truncated, the
	// client is told where the stream now starts. With a larger page, we might omit that notice.
	m := messages.StreamRead{Stream: r.stream, From: r.startNumber(), Count: int32(min(left, realServerPageSize)), Backward: r.options.GetBackward()}

	var last int64 // the number of the last event that the store returned
	found := false
	visit := func(e *store.Record) bool {
		last, found = e.Number, true
		if !r.addEvent(e) {
			return false
		}
		left--
		return true
	}

	for {
		page := r.reader.WalkStreamPage(&m, visit)
		switch {
		case r.failed != nil:
			return r.failed
		case page.Result != messages.ReadStreamSuccess:
			return r.reportPageFailure(&page)
		}

		if sendNumbers && !found && !m.Backward && page.Next != m.From {
			if err := r.queue(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_FirstNumber{FirstNumber: uint64(page.Next)}}); err != nil {
				return err
			}
		}

		m.From = page.Next
		m.Count = int32(min(left, maxStepRecords))
		switch {
		case r.stopped:
			m.From = last
			if err := r.nextStep(nil); err != nil {
				return err
			}
		case left > 0 && !page.EndOfStream:
		case sendNumbers:
			return r.queue(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_LastNumber{LastNumber: uint64(page.Last)}})
		default:
			return nil
		}
	}
}

// reportPageFailure tells the client why a stream could not be read. A missing stream is reported in a normal reply,
// and every other failure as an error.
func (r *readCall) reportPageFailure(page *messages.StreamPage) error {
	switch page.Result {
	case messages.ReadStreamNoStream:
		stream := &rpcpb.NamedStream{Stream: &rpcpb.StreamName{Name: []byte(r.stream)}}
		return r.queue(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_NotFound{NotFound: stream}})
	case messages.ReadStreamStreamDeleted:
		return streamIsDeleted(r.stream)
	case messages.ReadStreamAccessDenied:
		return errDenied
	default:
		return rpc.NewStatus(rpc.Unknown, "Unexpected ReadStreamResult: Error >> "+page.Error)
	}
}
