package messages

import (
	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/messages/pb"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
)

// NakAction tells the server what to do with events that a consumer rejects (nacks).
type NakAction = pb.PersistentSubscriptionNakEvents_NakAction

// The actions for rejected events.
const (
	NakUnknown = pb.PersistentSubscriptionNakEvents_Unknown // servers handle it like NakRetry
	NakPark    = pb.PersistentSubscriptionNakEvents_Park
	NakRetry   = pb.PersistentSubscriptionNakEvents_Retry
	NakSkip    = pb.PersistentSubscriptionNakEvents_Skip
	NakStop    = pb.PersistentSubscriptionNakEvents_Stop // servers handle it like NakSkip
)

// PersistentEvent is the message PersistentSubscriptionStreamEventAppeared, with an event that a group delivers to a
// consumer.
type PersistentEvent struct {
	Event   ResolvedEvent // the delivered event, which has no log position
	Retries int32         // how many times it was delivered before; always 0 from servers before 4.1
}

// Decode decodes the body of PersistentSubscriptionStreamEventAppeared into m.
func (m *PersistentEvent) Decode(b []byte, names *Names) error {
	m.Event.reset()
	m.Retries = 0
	if m.decodeOrdered(b, names) {
		return nil
	}

	f := wire.Fields{Rest: b}
	for f.Next() {
		switch {
		case f.Is(1, wire.Text):
			if err := m.Event.Decode(f.Bytes, names); err != nil {
				return err
			}
		case f.Is(2, wire.Varint):
			m.Retries = int32(f.Number)
		}
	}

	// Clear the position, because the protocol sends a ResolvedIndexedEvent here, which has no position fields.
	m.Event.HasPosition = false
	m.Event.Commit = 0
	m.Event.Prepare = 0
	return malformed(f.Err, "PersistentSubscriptionStreamEventAppeared")
}

// decodeOrdered is the fast path of Decode, for a message whose fields appear at most once and are ordered by field
// number, as servers write them. It returns false for any other message. m may then be partly set, and the caller must
// decode all of b again.
func (m *PersistentEvent) decodeOrdered(b []byte, names *Names) bool {
	event, rest, ok := wire.CutField(b, 1<<3|wire.Text)
	if !ok || !m.Event.decodeOrdered(event, names) || m.Event.HasPosition {
		return false
	}

	if wire.StartsWith(rest, 2<<3|wire.Varint) {
		var v uint64
		v, rest = wire.ReadNumber(rest)
		m.Retries = int32(v)
	}
	return len(rest) == 0
}

// AppendPersistentEvent appends the body of PersistentSubscriptionStreamEventAppeared. event and link are encoded
// records, or nil.
func AppendPersistentEvent(b []byte, event, link []byte, retries int32) []byte {
	return wire.AppendInt(AppendIndexed(b, 1, event, link), 2, int64(retries))
}

// PersistentAck acknowledges events. The server does not reply.
type PersistentAck struct {
	Subscription string      // "stream::group"
	IDs          []uuid.UUID // event IDs, or for a linked event the link's ID; servers reject an empty list
}

// Command implements Request.
func (*PersistentAck) Command() Command { return PersistentSubscriptionAckEvents }

// AppendTo implements Request.
func (m *PersistentAck) AppendTo(b []byte) ([]byte, error) {
	return appendIDs(wire.AppendString(b, 1, m.Subscription), m.IDs), nil
}

// Decode decodes a request into m, and reuses the memory of m.IDs.
func (m *PersistentAck) Decode(b []byte, names *Names) error {
	*m = PersistentAck{IDs: m.IDs[:0]}

	f := wire.Fields{Rest: b}
	for f.Next() {
		switch {
		case f.Is(1, wire.Text):
			m.Subscription = names.String(f.Bytes)
		case f.Is(2, wire.Text):
			id, err := ParseGUID(f.Bytes)
			if err != nil {
				return err
			}
			m.IDs = append(m.IDs, id)
		}
	}
	return malformed(f.Err, "PersistentSubscriptionAckEvents")
}

// PersistentNak rejects (nacks) events. The server does not reply.
type PersistentNak struct {
	Subscription string      // "stream::group"
	IDs          []uuid.UUID // event IDs, or for a linked event the link's ID; servers reject an empty list
	Message      string      // the reason; not sent if it is empty
	Action       NakAction
}

// Command implements Request.
func (*PersistentNak) Command() Command { return PersistentSubscriptionNakEvents }

// AppendTo implements Request.
func (m *PersistentNak) AppendTo(b []byte) ([]byte, error) {
	b = appendIDs(wire.AppendString(b, 1, m.Subscription), m.IDs)
	if m.Message != "" {
		b = wire.AppendString(b, 3, m.Message)
	}
	return wire.AppendInt(b, 4, int64(m.Action)), nil
}

// Decode decodes a request into m, and reuses the memory of m.IDs.
func (m *PersistentNak) Decode(b []byte, names *Names) error {
	*m = PersistentNak{IDs: m.IDs[:0]}

	f := wire.Fields{Rest: b}
	for f.Next() {
		switch {
		case f.Is(1, wire.Text):
			m.Subscription = names.String(f.Bytes)
		case f.Is(2, wire.Text):
			id, err := ParseGUID(f.Bytes)
			if err != nil {
				return err
			}
			m.IDs = append(m.IDs, id)
		case f.Is(3, wire.Text):
			m.Message = string(f.Bytes)
		case f.Is(4, wire.Varint):
			m.Action = NakAction(f.Number)
		}
	}
	return malformed(f.Err, "PersistentSubscriptionNakEvents")
}

// appendIDs appends the event IDs of an ack or a nack, as the repeated protobuf field 2.
func appendIDs(b []byte, ids []uuid.UUID) []byte {
	for _, id := range ids {
		b = AppendGUID(append(b, wire.Tag(2, wire.Text), 16), id)
	}
	return b
}
