package messages

import (
	"slices"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
)

// NewEvent is an event to write. After Decode, Data and Metadata refer to the decoded bytes.
type NewEvent struct {
	ID           uuid.UUID
	Type         string
	ContentType  int32 // 1 is JSON, and the server stores all other values as 0
	MetadataType int32 // servers ignore it, and return ContentType instead
	Data         []byte
	Metadata     []byte // nil is not sent, and the server stores it as empty
}

// size returns the length of the event's protobuf encoding, without the tag and length that precede it.
func (e *NewEvent) size() int {
	n := wire.SizeText(16) + wire.SizeText(len(e.Type)) +
		wire.SizeInt(int64(e.ContentType)) + wire.SizeInt(int64(e.MetadataType)) + wire.SizeText(len(e.Data))
	if e.Metadata != nil {
		n += wire.SizeText(len(e.Metadata))
	}
	return n
}

// Append is the request WriteEvents.
type Append struct {
	Stream        string
	Expected      int64
	Events        []NewEvent
	RequireLeader bool
}

// Command implements Request.
func (*Append) Command() Command { return WriteEvents }

// AppendTo implements Request.
func (m *Append) AppendTo(b []byte) ([]byte, error) {
	b = wire.AppendString(b, 1, m.Stream)
	b = wire.AppendInt(b, 2, m.Expected)

	for i := range m.Events {
		e := &m.Events[i]
		b = wire.AppendHead(b, 3, e.size())
		b = AppendGUID(append(b, wire.Tag(1, wire.Text), 16), e.ID)
		b = wire.AppendString(b, 2, e.Type)
		b = wire.AppendInt(b, 3, int64(e.ContentType))
		b = wire.AppendInt(b, 4, int64(e.MetadataType))
		b = wire.AppendBytes(b, 5, e.Data)
		if e.Metadata != nil {
			b = wire.AppendBytes(b, 6, e.Metadata)
		}
	}

	return wire.AppendBool(b, 4, m.RequireLeader), nil
}

// Decode decodes a request into m, and reuses the memory of m.Events.
func (m *Append) Decode(b []byte, names *Names) error {
	*m = Append{Events: m.Events[:0]}

	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			m.Stream = names.String(f.Bytes)
		case 2<<3 | wire.Varint:
			m.Expected = int64(f.Number)
		case 3<<3 | wire.Text:
			var e NewEvent
			if err := e.decode(f.Bytes, names); err != nil {
				return err
			}
			m.Events = append(m.Events, e)
		case 4<<3 | wire.Varint:
			m.RequireLeader = protowire.DecodeBool(f.Number)
		}
	}
	return malformed(f.Err, "WriteEvents")
}

// decode decodes one event of a WriteEvents request into e. Data and Metadata then refer to b.
func (e *NewEvent) decode(b []byte, names *Names) error {
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			id, err := ParseGUID(f.Bytes)
			if err != nil {
				return err
			}
			e.ID = id
		case 2<<3 | wire.Text:
			e.Type = names.String(f.Bytes)
		case 3<<3 | wire.Varint:
			e.ContentType = int32(f.Number)
		case 4<<3 | wire.Varint:
			e.MetadataType = int32(f.Number)
		case 5<<3 | wire.Text:
			e.Data = slices.Clip(f.Bytes)
		case 6<<3 | wire.Text:
			e.Metadata = slices.Clip(f.Bytes)
		}
	}
	return malformed(f.Err, "NewEvent")
}

// AppendCompleted is the reply to WriteEvents.
type AppendCompleted struct {
	Result         OperationResult
	Message        string
	First, Last    int64
	HasPosition    bool // the reply has Prepare and Commit
	Prepare        int64
	Commit         int64
	HasCurrent     bool // the reply has CurrentVersion: servers from 4.0 on
	CurrentVersion int64
}

// Command implements Request, so that a server can send the reply.
func (*AppendCompleted) Command() Command { return WriteEventsCompleted }

// AppendTo implements Request.
func (m *AppendCompleted) AppendTo(b []byte) ([]byte, error) {
	b = wire.AppendInt(b, 1, int64(m.Result))
	if m.Message != "" {
		b = wire.AppendString(b, 2, m.Message)
	}
	b = wire.AppendInt(b, 3, m.First)
	b = wire.AppendInt(b, 4, m.Last)

	if m.HasPosition {
		b = wire.AppendInt(b, 5, m.Prepare)
		b = wire.AppendInt(b, 6, m.Commit)
	}
	if m.HasCurrent {
		b = wire.AppendInt(b, 7, m.CurrentVersion)
	}
	return b, nil
}

// Decode decodes a reply into m.
func (m *AppendCompleted) Decode(b []byte) error {
	*m = AppendCompleted{}
	if m.decodeSuccess(b) {
		return nil
	}

	*m = AppendCompleted{}
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Varint:
			m.Result = OperationResult(f.Number)
		case 2<<3 | wire.Text:
			m.Message = string(f.Bytes)
		case 3<<3 | wire.Varint:
			m.First = int64(f.Number)
		case 4<<3 | wire.Varint:
			m.Last = int64(f.Number)
		case 5<<3 | wire.Varint:
			m.Prepare = int64(f.Number)
			m.HasPosition = true
		case 6<<3 | wire.Varint:
			m.Commit = int64(f.Number)
			m.HasPosition = true
		case 7<<3 | wire.Varint:
			m.CurrentVersion = int64(f.Number)
			m.HasCurrent = true
		}
	}
	return malformed(f.Err, "WriteEventsCompleted")
}

// decodeSuccess is the fast path of Decode for the most frequent reply: a successful append, with its fields in order
// and no extra bytes. It returns false for any other reply, and m may then be partly set.
func (m *AppendCompleted) decodeSuccess(b []byte) bool {
	var v [5]uint64 // protobuf fields 3 to 7: First, Last, Prepare, Commit and CurrentVersion
	if len(b) < 2 || b[0] != 1<<3|wire.Varint || b[1] != byte(Success) {
		return false
	}
	b = b[2:]

	for i := range v {
		if len(b) < 2 || b[0] != byte(i+3)<<3|wire.Varint {
			if i != 4 {
				return false
			}
			break // servers before 4.0 do not send CurrentVersion
		}

		n := 1
		v[i] = uint64(b[1])
		if b[1] >= 0x80 {
			v[i], n = protowire.ConsumeVarint(b[1:])
			if n < 0 {
				return false
			}
		}
		b = b[1+n:]
		m.HasCurrent = i == 4
	}

	m.HasPosition = true
	m.First = int64(v[0])
	m.Last = int64(v[1])
	m.Prepare = int64(v[2])
	m.Commit = int64(v[3])
	m.CurrentVersion = int64(v[4])
	return len(b) == 0
}
