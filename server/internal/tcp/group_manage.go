package tcp

import (
	"bytes"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
)

var (
	groupShape = shape{fields: [17]kind{
		1: text, 2: text, 3: boolean, 4: int64s, 5: int32s, 6: boolean, 7: int32s, 8: int32s, 9: int32s, 10: int32s,
		11: boolean, 12: int32s, 13: int32s, 14: int32s, 15: int32s, 16: text,
	}}
	groupConnectShape = shape{fields: [17]kind{1: text, 2: text, 3: int32s}}
	ackShape          = shape{fields: [17]kind{1: text, 2: text}}
	nakShape          = shape{fields: [17]kind{1: text, 2: text, 3: text, 4: int64s}}
)

// settingsOf extracts a group's settings from a create or update request. Both requests have the same fields.
func settingsOf(m *pb.CreatePersistentSubscription) *groups.Settings {
	return &groups.Settings{
		Stream:          dotnet.DecodeUTF8(m.GetEventStreamId()),
		Group:           dotnet.DecodeUTF8(m.GetSubscriptionGroupName()),
		ResolveLinks:    m.GetResolveLinkTos(),
		Statistics:      m.GetRecordStatistics(),
		MessageTimeout:  m.GetMessageTimeoutMilliseconds(),
		StartFrom:       m.GetStartFrom(),
		LiveBuffer:      m.GetLiveBufferSize(),
		Buffer:          m.GetBufferSize(),
		MaxRetries:      m.GetMaxRetryCount(),
		ReadBatch:       m.GetReadBatchSize(),
		CheckpointAfter: m.GetCheckpointAfterTime(),
		CheckpointMin:   m.GetCheckpointMinCount(),
		CheckpointMax:   m.GetCheckpointMaxCount(),
		MaxConsumers:    m.GetSubscriberMaxCount(),
		Strategy:        groups.StrategyName(dotnet.DecodeUTF8(m.GetNamedConsumerStrategy()), m.GetPreferRoundRobin()),
	}
}

// createGroup handles a request to create a persistent subscription group.
func (c *session) createGroup(f *messages.Frame, u *access.User) error {
	return c.manage(f, func(m *pb.CreatePersistentSubscription, done groupservice.Done) {
		c.server.groups.Create(u, settingsOf(m), done)
	})
}

// updateGroup handles a request to change the settings of a persistent subscription group.
func (c *session) updateGroup(f *messages.Frame, u *access.User) error {
	return c.manage(f, func(m *pb.CreatePersistentSubscription, done groupservice.Done) {
		c.server.groups.Update(u, settingsOf(m), done)
	})
}

// deleteGroup handles a request to delete a persistent subscription group. EventStoreDB decodes the body as if it were
// a create request, so we do too.
func (c *session) deleteGroup(f *messages.Frame, u *access.User) error {
	return c.manage(f, func(m *pb.CreatePersistentSubscription, done groupservice.Done) {
		c.server.groups.Delete(u, dotnet.DecodeUTF8(m.GetEventStreamId()), dotnet.DecodeUTF8(m.GetSubscriptionGroupName()), done)
	})
}

// manage decodes a request to create, update or delete a group and passes it to do. The reply is sent when do reports
// the result, which may happen later and on the log writer's goroutine.
func (c *session) manage(f *messages.Frame, do func(m *pb.CreatePersistentSubscription, done groupservice.Done)) error {
	var m pb.CreatePersistentSubscription
	if !c.decode(&groupShape, f, &m) {
		c.badRequest(f, "")
		return nil
	}

	// Each change writes an event that lists all groups, so that event counts against the session's write quota.
	const entry = 512 // approximate size of one group in the stored list of groups
	id := f.ID
	completed := f.Command + 1
	size := len(f.Body) + entry*c.server.groups.Count()
	if err := c.reserve(size); err != nil {
		return err
	}

	do(&m, func(result groupservice.Result, reason string) {
		b := messages.AppendFrameStart(nil, completed, id, nil)
		b = wire.AppendInt(b, 1, int64(result.Wire()))
		b, err := messages.EndFrame(wire.AppendString(b, 2, reason), 0)
		if err == nil {
			err = c.out.sendReplies(b, 1, size)
		}
		if err != nil {
			c.end(err)
		}
	})
	return nil
}

// ackRequest is a decoded ack or nak. Its slices point into reused buffers and are valid only for the current request.
type ackRequest struct {
	key    []byte
	ids    []uuid.UUID
	text   []byte
	action groups.Action
}

// decodeAck decodes an ack or a nak into p, and reports whether it is valid.
func decodeAck(s *shape, b []byte, p *ackRequest) bool {
	f := fields{rest: b}
	for f.next(s) {
		switch f.number {
		case 1:
			p.key = f.bytes
		case 2:
			id, err := messages.ParseGUID(f.bytes)
			if err != nil || len(f.bytes) == 0 {
				return false
			}
			p.ids = append(p.ids, id)
		case 3:
			p.text = f.bytes
		case 4:
			p.action = groups.Action(min(f.value, uint64(groups.Stop)+1))
		}
	}
	return !f.bad
}

const maxKeptIDs = 4096

// readAck decodes the ack or nak in a frame and reports whether it is valid. It reuses the session's ID buffer.
func (c *session) readAck(s *shape, f *messages.Frame) (p ackRequest, ok bool) {
	p.ids = c.ids[:0]
	ok = decodeAck(s, f.Body, &p)
	if cap(p.ids) <= maxKeptIDs {
		c.ids = p.ids[:0]
	}

	if name := dotnet.DecodeUTF8(string(p.key)); ok && len(name) != len(p.key) {
		p.key = []byte(name)
	}
	return p, ok
}

// ackEvents handles a consumer's acknowledgment of messages. A valid request gets no reply.
func (c *session) ackEvents(f *messages.Frame, _ *access.User) error {
	p, ok := c.readAck(&ackShape, f)
	if ok && len(p.key) > 0 && len(p.ids) == 0 && c.server.dialect.Generation >= core.Generation226 {
		return nil
	}
	if !ok || len(p.key) == 0 || len(p.ids) == 0 {
		c.badRequest(f, "")
		return nil
	}

	c.server.groups.Ack(p.key, f.ID, p.ids)
	return nil
}

// maxReason limits the length of the reason given in a nak, because it is stored with every message that the nak parks.
const maxReason = 64 << 10

// nakEvents handles a consumer's negative acknowledgment of messages. A valid request gets no reply.
func (c *session) nakEvents(f *messages.Frame, _ *access.User) error {
	p, ok := c.readAck(&nakShape, f)
	if ok && len(p.ids) == 0 && c.server.dialect.Generation >= core.Generation226 {
		return nil
	}
	if p.action > groups.Stop && c.server.dialect.Generation >= core.Generation20 {
		p.action = groups.Skip
	}
	if !ok || len(p.ids) == 0 || p.action > groups.Stop {
		c.badRequest(f, "")
		return nil
	}

	reason := bytes.ToValidUTF8(p.text[:min(len(p.text), maxReason)], []byte("\uFFFD"))
	c.server.groups.Nak(p.key, f.ID, p.ids, p.action, string(reason))
	return nil
}
