package messages

import (
	"slices"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
)

// EventRecord is a stored event. After Decode, Data and Metadata refer to the decoded bytes.
type EventRecord struct {
	Stream       string
	Number       int64
	ID           uuid.UUID
	Type         string
	ContentType  int32 // 1 is JSON, and all other values are binary
	MetadataType int32
	Data         []byte
	Metadata     []byte
	Created      int64 // .NET ticks: units of 100 ns since the year 1, in UTC; 0 if missing. See also CreatedTime
	CreatedEpoch int64 // milliseconds since 1970, in UTC; 0 if missing
}

// ticksAt1970 is the Unix epoch in .NET ticks.
const ticksAt1970 = 621355968000000000

// ticksMask extracts the ticks from an encoded .NET time, whose top two bits are flags. Servers set a flag in events of
// the streams $mem-node-state and $mem-gossip. We can ignore it, because the ticks are in UTC either way.
const ticksMask = 1<<62 - 1

// Ticks returns t as .NET ticks.
func Ticks(t time.Time) int64 { return t.Unix()*1e7 + int64(t.Nanosecond())/100 + ticksAt1970 }

// CreatedTime returns when the server stored the event, in UTC. It uses Created, which is exact to 100 ns, or else
// CreatedEpoch. If both are missing, it returns the zero time.
func (e *EventRecord) CreatedTime() time.Time {
	switch {
	case e.Created != 0:
		t := e.Created&ticksMask - ticksAt1970
		return time.Unix(t/1e7, t%1e7*100).UTC()
	case e.CreatedEpoch != 0:
		return time.UnixMilli(e.CreatedEpoch).UTC()
	}
	return time.Time{}
}

// AppendTo appends the encoded record with all fields, as real servers do.
func (e *EventRecord) AppendTo(b []byte) []byte {
	b = wire.AppendString(b, 1, e.Stream)
	b = wire.AppendInt(b, 2, e.Number)
	b = AppendGUID(append(b, wire.Tag(3, wire.Text), 16), e.ID)
	b = wire.AppendString(b, 4, e.Type)
	b = wire.AppendInt(b, 5, int64(e.ContentType))
	b = wire.AppendInt(b, 6, int64(e.MetadataType))
	b = wire.AppendBytes(b, 7, e.Data)
	b = wire.AppendBytes(b, 8, e.Metadata)
	b = wire.AppendInt(b, 9, e.Created)
	return wire.AppendInt(b, 10, e.CreatedEpoch)
}

// Decode decodes a record into e. It does not change the fields of e that are missing in b.
func (e *EventRecord) Decode(b []byte, names *Names) error {
	if e.decodeOrdered(b, names) {
		return nil
	}

	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			e.Stream = names.String(f.Bytes)
		case 2<<3 | wire.Varint:
			e.Number = int64(f.Number)
		case 3<<3 | wire.Text:
			id, err := ParseGUID(f.Bytes)
			if err != nil {
				return err
			}
			e.ID = id
		case 4<<3 | wire.Text:
			e.Type = names.String(f.Bytes)
		case 5<<3 | wire.Varint:
			e.ContentType = int32(f.Number)
		case 6<<3 | wire.Varint:
			e.MetadataType = int32(f.Number)
		case 7<<3 | wire.Text:
			e.Data = slices.Clip(f.Bytes)
		case 8<<3 | wire.Text:
			e.Metadata = slices.Clip(f.Bytes)
		case 9<<3 | wire.Varint:
			e.Created = int64(f.Number)
		case 10<<3 | wire.Varint:
			e.CreatedEpoch = int64(f.Number)
		}
	}
	return malformed(f.Err, "EventRecord")
}

// decodeOrdered is the fast path of Decode, for a record whose fields appear at most once and are ordered by field
// number, as servers write them. It returns false for any other record. e may then be partly set, and the caller must
// decode all of b again.
func (e *EventRecord) decodeOrdered(b []byte, names *Names) bool {
	var v uint64
	if field, rest, ok := wire.CutField(b, 1<<3|wire.Text); ok {
		e.Stream = names.String(field)
		b = rest
	}
	if wire.StartsWith(b, 2<<3|wire.Varint) {
		v, b = wire.ReadNumber(b)
		e.Number = int64(v)
	}
	if wire.StartsWith(b, 3<<3|wire.Text) {
		if len(b) < 2+16 || b[1] != 16 {
			return false
		}
		e.ID = parseGUID(b[2 : 2+16])
		b = b[2+16:]
	}

	if field, rest, ok := wire.CutField(b, 4<<3|wire.Text); ok {
		e.Type = names.String(field)
		b = rest
	}
	if wire.StartsWith(b, 5<<3|wire.Varint) {
		v, b = wire.ReadNumber(b)
		e.ContentType = int32(v)
	}
	if wire.StartsWith(b, 6<<3|wire.Varint) {
		v, b = wire.ReadNumber(b)
		e.MetadataType = int32(v)
	}

	if field, rest, ok := wire.CutField(b, 7<<3|wire.Text); ok {
		e.Data = slices.Clip(field)
		b = rest
	}
	if field, rest, ok := wire.CutField(b, 8<<3|wire.Text); ok {
		e.Metadata = slices.Clip(field)
		b = rest
	}

	if wire.StartsWith(b, 9<<3|wire.Varint) {
		v, b = wire.ReadNumber(b)
		e.Created = int64(v)
	}
	if wire.StartsWith(b, 10<<3|wire.Varint) {
		v, b = wire.ReadNumber(b)
		e.CreatedEpoch = int64(v)
	}

	return len(b) == 0
}

// ResolvedEvent is an event as a server delivers it. It stands for two messages of the protocol: ResolvedEvent, which
// has a position, and ResolvedIndexedEvent, which has none. If links are resolved, Link is the record in the stream
// that was read, and Event is its target. If the target does not exist, HasEvent is false.
type ResolvedEvent struct {
	HasEvent, HasLink bool
	HasPosition       bool
	Event, Link       EventRecord
	Commit, Prepare   int64
}

// reset clears r for the next event. To save time, it clears Link only if HasLink is set.
func (r *ResolvedEvent) reset() {
	if r.HasLink {
		r.Link = EventRecord{}
	}
	r.HasEvent = false
	r.HasLink = false
	r.HasPosition = false
	r.Commit = 0
	r.Prepare = 0
	r.Event = EventRecord{}
}

// Decode decodes a ResolvedIndexedEvent or a ResolvedEvent. It does not change the fields of r that are missing in b.
func (r *ResolvedEvent) Decode(b []byte, names *Names) error {
	if r.decodeOrdered(b, names) {
		return nil
	}

	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			r.HasEvent = true
			if err := r.Event.Decode(f.Bytes, names); err != nil {
				return err
			}
		case 2<<3 | wire.Text:
			r.HasLink = true
			if err := r.Link.Decode(f.Bytes, names); err != nil {
				return err
			}
		case 3<<3 | wire.Varint:
			r.HasPosition = true
			r.Commit = int64(f.Number)
		case 4<<3 | wire.Varint:
			r.HasPosition = true
			r.Prepare = int64(f.Number)
		}
	}
	return malformed(f.Err, "ResolvedEvent")
}

// decodeOrdered is the fast path of Decode, for a message whose fields appear at most once and are ordered by field
// number, as servers write them. It returns false for any other message. r may then be partly set, and the caller must
// decode all of b again.
func (r *ResolvedEvent) decodeOrdered(b []byte, names *Names) bool {
	var v uint64
	if field, rest, ok := wire.CutField(b, 1<<3|wire.Text); ok {
		r.HasEvent = true
		b = rest
		if !r.Event.decodeOrdered(field, names) {
			return false
		}
	}
	if field, rest, ok := wire.CutField(b, 2<<3|wire.Text); ok {
		r.HasLink = true
		b = rest
		if !r.Link.decodeOrdered(field, names) {
			return false
		}
	}

	if wire.StartsWith(b, 3<<3|wire.Varint) {
		v, b = wire.ReadNumber(b)
		r.HasPosition = true
		r.Commit = int64(v)
	}
	if wire.StartsWith(b, 4<<3|wire.Varint) {
		v, b = wire.ReadNumber(b)
		r.HasPosition = true
		r.Prepare = int64(v)
	}

	return len(b) == 0
}

// AppendIndexed appends a ResolvedIndexedEvent as the field num. This is 1 for the events of a page, and 2 in the reply
// to ReadEvent. event and link are encoded records, or nil.
func AppendIndexed(b []byte, num protowire.Number, event, link []byte) []byte {
	size := 0
	if event != nil {
		size += wire.SizeText(len(event))
	}
	if link != nil {
		size += wire.SizeText(len(link))
	}

	return appendRecords(wire.AppendHead(b, num, size), event, link)
}

// AppendResolved appends a ResolvedEvent with its position as the field num. event and link are encoded records, or
// nil.
func AppendResolved(b []byte, num protowire.Number, event, link []byte, commit, prepare int64) []byte {
	size := wire.SizeInt(commit) + wire.SizeInt(prepare)
	if event != nil {
		size += wire.SizeText(len(event))
	}
	if link != nil {
		size += wire.SizeText(len(link))
	}

	b = appendRecords(wire.AppendHead(b, num, size), event, link)
	b = wire.AppendInt(b, 3, commit)
	return wire.AppendInt(b, 4, prepare)
}

// appendRecords appends the encoded event and link records as protobuf fields 1 and 2. It omits a record that is nil.
func appendRecords(b, event, link []byte) []byte {
	if event != nil {
		b = wire.AppendBytes(b, 1, event)
	}
	if link != nil {
		b = wire.AppendBytes(b, 2, link)
	}
	return b
}
