package tcp

import (
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// replies collects consecutive replies to one client, so that they can be queued together. One instance serves all
// clients: only the log writer's goroutine uses it, and empties it before replying to a different client.
type replies struct {
	frames         []byte
	requests, size int
}

// maxReplies is the size in bytes above which batched replies are flushed to the session.
const maxReplies = chunkSize / 2

// Reply implements core.Requester.
func (c *session) Reply(o *core.Origin, done *core.Outcome) {
	gathered := &c.server.replies
	if len(gathered.frames) > maxReplies {
		c.Flush()
	}

	start := len(gathered.frames)
	frames := c.appendReply(gathered.frames, o, done)
	frames, err := messages.EndFrame(frames, start)
	if err != nil {
		c.end(err)
	}

	gathered.frames = frames
	gathered.requests++
	gathered.size += o.Size
}

// Flush implements core.Requester.
func (c *session) Flush() {
	gathered := &c.server.replies
	if err := c.out.sendReplies(gathered.frames, gathered.requests, gathered.size); err != nil {
		c.end(err)
	}
	*gathered = replies{frames: gathered.frames[:0]}
}

// BodyReleased implements core.Requester.
func (c *session) BodyReleased(size int) { c.out.releaseBytes(size) }

// denyWrite replies to a write with "access denied" and releases the request.
func (c *session) denyWrite(r *core.Request) {
	r.Answer = core.RejectedWrite(messages.AccessDenied, -1)
	c.send(c.appendReply(c.scratch[:0], &r.Origin, &r.Outcome))
	c.server.node.Release(r)
}

// appendReply encodes the outcome of a write, delete or similar request as a reply frame, and appends it to b. The
// caller must fill in the frame's length prefix.
func (c *session) appendReply(b []byte, o *core.Origin, done *core.Outcome) []byte {
	if done.Rejection != "" {
		return append(messages.AppendFrameStart(b, messages.BadRequest, o.ID, nil), done.Rejection...)
	}
	if done.NotReady {
		b = messages.AppendFrameStart(b, messages.NotHandled, o.ID, nil)
		b, _ = messages.Of(messages.NotHandled, &pb.NotHandled{Reason: pb.NotHandled_NotReady.Enum()}).AppendTo(b)
		return b
	}

	d := c.server.dialect
	d.AdaptWriteAnswer(&done.Answer)
	switch o.Command {
	case messages.WriteEvents:
		b = messages.AppendFrameStart(b, messages.WriteEventsCompleted, o.ID, nil)
		b, _ = done.Answer.AppendTo(b)
	case messages.DeleteStream:
		b = messages.AppendFrameStart(b, messages.DeleteStreamCompleted, o.ID, nil)
		b, _ = appendDeleteCompleted(b, &done.Answer, d.Generation >= core.Generation2110)
	case messages.ScavengeDatabase:
		b = messages.AppendFrameStart(b, messages.ScavengeDatabaseCompleted, o.ID, nil)
		b, _ = messages.Of(messages.ScavengeDatabaseCompleted, done.Scavenged).AppendTo(b)
	default:
		b = appendTransactionReply(b, o, done)
	}
	return b
}

// appendDeleteCompleted appends the body of a DeleteStreamCompleted reply. A failed delete reports position -1. If
// current is true, the reply includes the stream's current version, as it does from 21.10 on.
func appendDeleteCompleted(b []byte, a *messages.AppendCompleted, current bool) ([]byte, error) {
	position := a.Commit
	m := pb.DeleteStreamCompleted{Result: a.Result.Enum()}
	if a.Result != messages.Success {
		m.Message = &a.Message
		position = -1
	}
	m.PreparePosition = &position
	m.CommitPosition = &position
	if current {
		m.CurrentVersion = &a.CurrentVersion
	}

	return messages.Of(messages.DeleteStreamCompleted, &m).AppendTo(b)
}

// appendTransactionReply appends the reply to a transaction start, write or commit.
func appendTransactionReply(b []byte, o *core.Origin, done *core.Outcome) []byte {
	a := &done.Answer
	var m proto.Message
	var text *string
	if a.Result != messages.Success {
		text = &a.Message
	}

	switch o.Command {
	case messages.TransactionStart:
		m = &pb.TransactionStartCompleted{TransactionId: &done.Transaction, Result: &a.Result, Message: text}
	case messages.TransactionWrite:
		m = &pb.TransactionWriteCompleted{TransactionId: &done.Transaction, Result: &a.Result, Message: text}
	default:
		var position int64
		if a.Result == messages.Success {
			position = a.Commit
		}
		m = &pb.TransactionCommitCompleted{
			TransactionId:    &done.Transaction,
			Result:           &a.Result,
			Message:          &a.Message,
			FirstEventNumber: &a.First,
			LastEventNumber:  &a.Last,
			PreparePosition:  &position,
			CommitPosition:   &position,
		}
	}

	b = messages.AppendFrameStart(b, o.Command+1, o.ID, nil)
	b, _ = messages.Of(o.Command+1, m).AppendTo(b)
	return b
}
