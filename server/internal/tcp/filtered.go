package tcp

import (
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

var (
	filterShape            = shape{fields: [17]kind{1: int32s, 2: int32s, 3: text}}
	filteredReadShape      = shape{fields: [17]kind{1: int64s, 2: int64s, 3: int32s, 4: int32s, 5: boolean, 6: boolean, 7: message}, nested: &filterShape}
	filteredSubscribeShape = shape{fields: [17]kind{1: text, 2: boolean, 3: message, 4: int32s}, nested: &filterShape}
)

// filteredRequest is a read or subscribe request that carries a server-side filter.
type filteredRequest interface {
	proto.Message
	GetFilter() *pb.Filter
}

// decodeFiltered decodes a request into m and returns its filter. It returns false if the request or the filter is
// invalid.
func (c *session) decodeFiltered(s *shape, f *messages.Frame, m filteredRequest) (filter *core.Filter, ok bool) {
	if !c.decode(s, f, m) {
		return nil, false
	}
	return core.NewFilter(m.GetFilter())
}

// readFiltered handles a filtered read of $all, in either direction.
func (c *session) readFiltered(f *messages.Frame, u *access.User) error {
	var m pb.FilteredReadAllEvents
	filter, ok := c.decodeFiltered(&filteredReadShape, f, &m)
	if !ok {
		c.badRequest(f, "")
		return nil
	}

	read := messages.AllRead{
		Commit:       m.GetCommitPosition(),
		Prepare:      m.GetPreparePosition(),
		Count:        m.GetMaxCount(),
		ResolveLinks: m.GetResolveLinkTos(),
		Backward:     f.Command == messages.FilteredReadAllEventsBackward,
	}
	if c.server.dialect.Generation >= core.Generation20 && !c.server.node.Access.Allowed(u, access.AllStreams, access.Read) {
		// EventStoreDB reports "access denied" with the reply type of an unfiltered read, so we do too.
		return c.sendAllPage(f, u, &read)
	}

	replyCommand := messages.FilteredReadAllEventsForwardCompleted
	if read.Backward {
		replyCommand = messages.FilteredReadAllEventsBackwardCompleted
	}
	w := &core.Window{Filter: filter, Left: m.GetMaxSearchWindow()}
	if w.Left <= 0 {
		w.Left = read.Count
	}

	r := c.readAs(u)
	b := messages.AppendFrameStart(c.out.newPage(), replyCommand, f.ID, nil)
	b = r.AppendAllPage(b, &read, w)
	return c.sendPage(b)
}

// subscribeFiltered starts a subscription that delivers only the events that match a filter.
func (c *session) subscribeFiltered(f *messages.Frame, u *access.User) error {
	var m pb.FilteredSubscribeToStream
	filter, ok := c.decodeFiltered(&filteredSubscribeShape, f, &m)
	if !ok {
		c.badRequest(f, "")
		return nil
	}
	if err := c.checkStreamField(f, m.EventStreamId); err != nil {
		return err
	}

	return c.subscribeTo(f, u, &subscription{
		stream:   dotnet.DecodeUTF8(m.GetEventStreamId()),
		resolve:  m.GetResolveLinkTos(),
		filter:   filter,
		interval: max(m.GetCheckpointInterval(), 1),
	})
}

// appendFailure cancels a subscription whose filter has failed, and appends a frame that reports the error.
func (sub *subscription) appendFailure(b []byte, cause error) ([]byte, error) {
	sub.cancel()

	// We send BadRequest because SubscriptionDropped cannot carry a message and would make the client resubscribe.
	return messages.AppendFrame(b, sub.id, nil, messages.Raw(messages.BadRequest, []byte(cause.Error())))
}

// appendCheckpoint counts an event that a filtered subscription has examined, whether or not it matched. Once every
// sub.interval events, it appends a CheckpointReached frame to tell the client the current position.
func (sub *subscription) appendCheckpoint(b []byte, at store.Position) ([]byte, error) {
	if sub.interval == 0 {
		return b, nil
	}
	sub.seen++
	if sub.seen < sub.interval {
		return b, nil
	}
	sub.seen = 0

	reached := &pb.CheckpointReached{CommitPosition: &at.Commit, PreparePosition: &at.Prepare}
	return messages.AppendFrame(b, sub.id, nil, messages.Of(messages.CheckpointReached, reached))
}
