package tcp

import (
	"cmp"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// denied reports whether a request must fail with "access denied" even on a node that is not ready or not the leader.
// EventStoreDB 20.6 and later checks permissions before the state of the node, so we do too.
func (c *session) denied(f *messages.Frame, u *access.User) bool {
	if c.server.dialect.Generation < core.Generation20 {
		return false
	}

	right, stream := access.Read, ""
	switch f.Command {
	case messages.WriteEvents, messages.TransactionStart:
		right = access.Write
		stream = textField(f.Body, 1)
	case messages.DeleteStream:
		right = access.Delete
		stream = textField(f.Body, 1)
	case messages.ReadEvent, messages.ReadStreamEventsForward, messages.ReadStreamEventsBackward,
		messages.SubscribeToStream, messages.FilteredSubscribeToStream:
		stream = textField(f.Body, 1)
	case messages.ConnectToPersistentSubscription:
		stream = textField(f.Body, 2)
		if u == nil {
			return true
		}
	case messages.ReadAllEventsForward, messages.ReadAllEventsBackward,
		messages.FilteredReadAllEventsForward, messages.FilteredReadAllEventsBackward:
	case messages.CreatePersistentSubscription, messages.UpdatePersistentSubscription, messages.DeletePersistentSubscription,
		messages.ScavengeDatabase:
		return !u.IsOperator()
	default:
		return false
	}

	return !c.server.node.Access.Allowed(u, cmp.Or(stream, access.AllStreams), right)
}

// textField returns the string field with the given number from a protobuf message, or "" if it is missing.
func textField(b []byte, number protowire.Number) string {
	return dotnet.DecodeUTF8(string(wire.FindText(b, number)))
}
