package grpcapi

import (
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// eventWriter adds events to the replies of a call.
type eventWriter struct {
	call    *call
	textIDs bool // the client wants ids as text
	names   messages.Names
}

// noRetries stands for the count of an event that does not come from a group.
const noRetries = -1

// eventOverhead is about what a record grows by from the stored form to that of gRPC.
const eventOverhead = 160

// add adds an event unless the call has no room for it, see call.room. at is the position of the link, or else of the event.
func (w *eventWriter) add(e *core.Resolved, at store.Position, retries int32) (added bool, err error) {
	c := w.call
	if !c.room(len(e.Event) + len(e.Link) + 2*eventOverhead) {
		return false, nil
	}
	out := rpc.Event{HasEvent: e.Event != nil, HasLink: e.Link != nil, Commit: at.Commit, HasRetries: retries != noRetries, Retries: retries}
	if out.HasLink {
		out.Link.Commit, out.Link.Prepare = at.Commit, at.Prepare
		at, err = e.TargetAt, out.Link.Decode(e.Link, &w.names)
	}
	if out.HasEvent && err == nil {
		out.Event.Commit, out.Event.Prepare = at.Commit, at.Prepare
		err = out.Event.Decode(e.Event, &w.names)
	}
	if err != nil {
		return false, err
	}
	c.out = rpc.EndMessage(out.AppendTo(rpc.BeginMessage(c.out), w.textIDs), len(c.out))
	return true, nil
}
