package tcp

import (
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// writeEvents validates an append request and passes it to the log writer, which sends the reply.
func (c *session) writeEvents(f *messages.Frame, u *access.User) error {
	r := c.server.node.NewRequest()
	r.Body = append(r.Body, f.Body...)
	if !decodeWrite(r.Body, &r.Write, &c.names, c.lenient()) || !c.server.dialect.ValidWrite(&r.Write) {
		return c.rejectMalformed(r, f)
	}

	r.ID = f.ID
	r.Command = messages.WriteEvents
	if !c.mayWrite(u, r.Write.Stream) {
		c.denyWrite(r)
		return nil
	}
	return c.submitWrite(r, len(f.Body), u)
}

// deleteStream validates a request to delete a stream and passes it to the log writer, which sends the reply.
func (c *session) deleteStream(f *messages.Frame, u *access.User) error {
	var m pb.DeleteStream
	if !c.decode(&deleteShape, f, &m) {
		c.badRequest(f, "")
		return nil
	}

	stream, expected := dotnet.DecodeUTF8(m.GetEventStreamId()), m.GetExpectedVersion()
	validStreamExists := expected == core.ExpectStreamExists && c.server.dialect.Generation >= core.Generation2110
	validVersion := expected >= core.ExpectAny || validStreamExists
	if stream == "" || !validVersion {
		c.badRequest(f, "")
		return nil
	}

	r := c.server.node.NewRequest()
	r.ID = f.ID
	r.Command = messages.DeleteStream
	r.Write.Stream = stream
	r.Write.Expected = expected
	r.Hard = m.GetHardDelete()
	if !c.server.node.Access.Allowed(u, stream, access.Delete) {
		c.denyWrite(r)
		return nil
	}
	return c.submitWrite(r, len(f.Body), u)
}

// transactionStart validates a request to start a transaction and passes it to the log writer.
func (c *session) transactionStart(f *messages.Frame, u *access.User) error {
	var m pb.TransactionStart
	r := c.server.node.NewRequest()
	ok := c.decode(&transactionStartShape, f, &m)
	r.Write.Stream = m.GetEventStreamId()
	r.Write.Expected = m.GetExpectedVersion()
	if !ok || r.Write.Expected < core.ExpectAny || !c.server.dialect.ValidWrite(&r.Write) {
		return c.rejectMalformed(r, f)
	}

	r.Transaction = -1
	if !c.server.node.Access.Allowed(u, r.Write.Stream, access.Write) {
		// From 20.6 on, deny the write right here, even on a follower, instead of forwarding it to the leader.
		if c.server.dialect.Generation >= core.Generation20 {
			r.ID = f.ID
			r.Command = f.Command
			c.denyWrite(r)
			return nil
		}
		r.Answer = core.RejectedWrite(messages.AccessDenied, -1)
	}
	return c.submitTransaction(r, f, u)
}

// transactionWrite handles a request to add events to a transaction. The log writer checks the user's permission.
func (c *session) transactionWrite(f *messages.Frame, u *access.User) error {
	var m pb.TransactionWrite
	r := c.server.node.NewRequest()
	ok := c.decode(&transactionWriteShape, f, &m) && m.GetTransactionId() >= 0
	for _, e := range m.GetEvents() {
		id, err := messages.ParseGUID(e.GetEventId())
		ok = ok && err == nil
		r.Write.Events = append(r.Write.Events, messages.NewEvent{
			ID:          id,
			Type:        e.GetEventType(),
			ContentType: e.GetDataContentType(),
			Data:        e.GetData(),
			Metadata:    e.GetMetadata(),
		})
	}
	if !ok || !c.server.dialect.ValidEvents(r.Write.Events) {
		return c.rejectMalformed(r, f)
	}

	r.Transaction = m.GetTransactionId()
	return c.submitTransaction(r, f, u)
}

// transactionCommit handles a request to commit a transaction. The log writer checks the user's permission.
func (c *session) transactionCommit(f *messages.Frame, u *access.User) error {
	var m pb.TransactionCommit
	r := c.server.node.NewRequest()
	if !c.decode(&transactionCommitShape, f, &m) || m.GetTransactionId() < 0 {
		return c.rejectMalformed(r, f)
	}
	r.Transaction = m.GetTransactionId()
	return c.submitTransaction(r, f, u)
}

// rejectMalformed replies with BadRequest and releases r.
func (c *session) rejectMalformed(r *core.Request, f *messages.Frame) error {
	c.server.node.Release(r)
	c.badRequest(f, "")
	return nil
}

func (c *session) submitTransaction(r *core.Request, f *messages.Frame, u *access.User) error {
	r.ID = f.ID
	r.Command = f.Command
	r.User = u
	return c.submitWrite(r, len(f.Body), u)
}

// scavengeDatabase handles a request to scavenge the log. The body of the request is ignored.
func (c *session) scavengeDatabase(f *messages.Frame, u *access.User) error {
	if g := c.server.dialect.Generation; g >= core.Generation20 && !u.IsOperator() {
		if g >= core.Generation226 {
			return nil // from 22.6 on, EventStoreDB fails to send its "unauthorized" reply, so we send none
		}
		return c.sendMessage(messages.ScavengeDatabaseCompleted, f.ID, &pb.ScavengeDatabaseResponse{
			Result: pb.ScavengeDatabaseResponse_Unauthorized.Enum(),
		})
	}

	r := c.server.node.NewRequest()
	r.ID = f.ID
	r.Command = f.Command
	r.User = u
	return c.submit(r, 0)
}
