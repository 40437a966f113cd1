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

// reading is a call of Read. It works in steps. A step reads from a cursor until the call has no room for the next
// event, and then the call sends what it has. So a slow client makes the server keep only the cursor.
type reading struct {
	*call
	options *rpcpb.ReadRequest_Options
	stream  string // "" for $all
	events  eventWriter
	live    bool // it is a subscription that has caught up

	reader  core.Reader // of the current step
	stopped bool        // the current step has ended before the end of the log or the stream
	failed  error       // why the current step has ended
}

// maxStep bounds the records of one step. Between steps a call notices that it has to end.
const maxStep = 4096

// realPage is how many events a real server reads at a time.
const realPage = 32

// readOrSubscribe serves Read.
func (c *call) readOrSubscribe() error {
	var request rpcpb.ReadRequest
	if err := c.receiveOne(&request); err != nil {
		return err
	}
	o := request.GetOptions()
	if err := c.checkRead(o); err != nil {
		return err
	}
	r := &reading{
		call: c, options: o, stream: dotnet.DecodeUTF8(string(o.GetStream().GetName().GetName())),
		events: eventWriter{call: c, textIDs: o.GetIds().GetText() != nil},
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
		return r.subscribe(&logCursor{reading: r})
	case subscribe:
		return r.subscribe(&streamCursor{reading: r})
	case r.stream == "":
		return r.readAll()
	}
	return r.readStream()
}

// checkRead returns an error if options are missing or do not go together.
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
		return c.refuseNoName(o.GetStream().GetName() != nil)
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

// beginStep takes the log as it is now. It returns an error if the user may not read it, or not any more.
func (r *reading) beginStep() error {
	r.reader, r.stopped = r.Node.GRPCReader(r.user), false
	if !r.Node.Access.Allowed(r.user, cmp.Or(r.stream, access.AllStreams), access.Read) {
		return errDenied
	}
	return nil
}

// nextStep sends the replies and begins the next step. If the last step has reached the end, it waits for a signal
// first. signal is nil for a read.
func (r *reading) nextStep(signal <-chan struct{}) error {
	if r.stopped || signal == nil {
		if err := r.flush(); err != nil {
			return err
		}
		select {
		case <-r.ending:
			return errShuttingDown
		default:
		}
	} else if err := r.wait(signal); err != nil {
		return err
	}
	return r.beginStep()
}

// take adds an event to the replies. If it returns false, the step ends, and the next one begins with this event.
func (r *reading) take(e *store.Record) bool {
	out, allowed, err := r.reader.Deliverable(e, r.options.GetResolveLinks(), r.live)
	added := false
	switch {
	case err != nil:
	case !allowed:
		err = errDenied
	default:
		added, err = r.events.add(&out, e.Position(), noRetries)
	}
	r.stopped, r.failed = !added, err
	return added
}

// startNumber returns the event number in the request, -1 for the end.
func (r *reading) startNumber() int64 {
	if r.options.GetStream().GetEnd() != nil {
		return -1
	}
	return int64(r.options.GetStream().GetNumber())
}

// readStream reads a stream. Its first page has the size of a real server's, because that decides whether the client is
// told the first number.
func (r *reading) readStream() error {
	left, numbers := r.options.GetCount(), r.options.GetControl().GetCompatibility() >= 1
	m := messages.StreamRead{Stream: r.stream, From: r.startNumber(), Count: int32(min(left, realPage)), Backward: r.options.GetBackward()}
	var last int64 // the number of the last event that the store has passed
	found := false
	take := func(e *store.Record) bool {
		if last, found = e.Number, true; !r.take(e) {
			return false
		}
		left--
		return true
	}
	for {
		page := r.reader.WalkStreamPage(&m, take)
		switch {
		case r.failed != nil:
			return r.failed
		case page.Result != messages.ReadStreamSuccess:
			return r.refusePage(&page)
		}
		if numbers && !found && !m.Backward && page.Next != m.From {
			if err := r.queue(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_FirstNumber{FirstNumber: uint64(page.Next)}}); err != nil {
				return err
			}
		}
		m.From, m.Count = page.Next, int32(min(left, maxStep))
		switch {
		case r.stopped:
			m.From = last
			if err := r.nextStep(nil); err != nil {
				return err
			}
		case left > 0 && !page.EndOfStream:
		case numbers:
			return r.queue(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_LastNumber{LastNumber: uint64(page.Last)}})
		default:
			return nil
		}
	}
}

// refusePage ends a read of a stream whose page is no success.
func (r *reading) refusePage(page *messages.StreamPage) error {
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
