package grpcapi

import (
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// eventWriter encodes stored events as gRPC replies and adds them to a call's send buffer.
type eventWriter struct {
	call    *call
	textIDs bool // the client has asked for event IDs as strings
	names   messages.Names
}

// noRetries is passed as the retry count of an event that does not come from a persistent subscription.
const noRetries = -1

// eventOverhead estimates how many more bytes a record takes in a gRPC reply than in the store.
const eventOverhead = 160

// add encodes an event into the send buffer. If the event does not fit, add returns false, and the caller must flush
// and retry. Pass the event's log position as at. For an event reached through a link, pass the link's position.
func (w *eventWriter) add(e *core.Resolved, at store.Position, retries int32) (added bool, err error) {
	c := w.call
	if !c.hasCapacity(len(e.Event) + len(e.Link) + 2*eventOverhead) {
		return false, nil
	}

	out := rpc.Event{HasEvent: e.Event != nil, HasLink: e.Link != nil, Commit: at.Commit, HasRetries: retries != noRetries, Retries: retries}
	if out.HasLink {
		out.Link.Commit = at.Commit
		out.Link.Prepare = at.Prepare
		if err := out.Link.Decode(e.Link, &w.names); err != nil {
			return false, err
		}
		at = e.TargetAt
	}
	if out.HasEvent {
		out.Event.Commit = at.Commit
		out.Event.Prepare = at.Prepare
		if err := out.Event.Decode(e.Event, &w.names); err != nil {
			return false, err
		}
	}

	c.out = rpc.EndMessage(out.AppendTo(rpc.BeginMessage(c.out), w.textIDs), len(c.out))
	return true, nil
}
