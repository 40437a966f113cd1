package rpc

import (
	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
)

// The decoders in this file do not copy: the bytes in their results refer to the memory of the message.
// If a non-repeated protobuf field occurs more than once, they use its last value.

// Expectation says what a write expects of its stream. It is 0 if the request does not say.
type Expectation uint8

// The value of each expectation is its protobuf field number.
const (
	ExpectNumber Expectation = iota + 2
	ExpectNoStream
	ExpectAny
	ExpectExists
)

// WriteOptions is the message rpcpb.WriteOptions.
type WriteOptions struct {
	Stream    []byte
	HasStream bool // the stream field is present, though the name may be empty
	Expect    Expectation
	Number    int64 // for ExpectNumber

	HasDeadline, HasTimeout bool // Seconds and Nanos hold a Unix time or a duration, respectively
	Seconds                 int64
	Nanos                   int32
}

func (o *WriteOptions) decode(b []byte) error {
	*o = WriteOptions{}
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			o.HasStream = true
			o.Stream, f.Err = decodeStream(f.Bytes)
		case 2<<3 | wire.Varint:
			o.Expect = ExpectNumber
			o.Number = int64(f.Number)
		case 3<<3 | wire.Text, 4<<3 | wire.Text, 5<<3 | wire.Text:
			o.Expect = Expectation(f.Key >> 3)
			o.Number = 0
		case 6<<3 | wire.Text, 7<<3 | wire.Text:
			o.HasDeadline = f.Key>>3 == 6
			o.HasTimeout = f.Key>>3 == 7
			var seconds, nanos uint64
			seconds, nanos, f.Err = decodePair(f.Bytes)
			o.Seconds = int64(seconds)
			o.Nanos = int32(nanos)
		}
	}
	return f.Err
}

// decodePair decodes a protobuf message that consists of two integers, in fields 1 and 2.
func decodePair(b []byte) (first, second uint64, err error) {
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Varint:
			first = f.Number
		case 2<<3 | wire.Varint:
			second = f.Number
		}
	}
	return first, second, f.Err
}

// ProposedEvent is the message rpcpb.ProposedEvent.
type ProposedEvent struct {
	messages.NewEvent
	HasType, HasContentType bool
}

func (e *ProposedEvent) decode(b []byte, names *messages.Names) error {
	*e = ProposedEvent{}
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			e.ID, f.Err = decodeUUID(f.Bytes)
		case 2<<3 | wire.Text:
			f.Err = e.decodeEntry(f.Bytes, names)
		case 3<<3 | wire.Text:
			e.Metadata = f.Bytes
		case 4<<3 | wire.Text:
			e.Data = f.Bytes
		}
	}
	return f.Err
}

func (e *ProposedEvent) decodeEntry(b []byte, names *messages.Names) error {
	key, value, err := decodeEntry(b)
	switch string(key) {
	case keyType:
		e.HasType = true
		e.Type = names.String(value)
	case keyContentType:
		e.HasContentType = true
		e.ContentType = 0
		if string(value) == typeJSON {
			e.ContentType = 1
		}
	}
	return err
}

// WriteRequest is the message rpcpb.WriteRequest.
type WriteRequest struct {
	HasOptions, HasEvent bool
	Options              WriteOptions
	Event                ProposedEvent
}

// Decode decodes the message. names may be nil.
func (m *WriteRequest) Decode(b []byte, names *messages.Names) error {
	m.HasOptions = false
	m.HasEvent = false

	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			m.HasOptions = true
			m.HasEvent = false
			f.Err = m.Options.decode(f.Bytes)
		case 2<<3 | wire.Text:
			m.HasOptions = false
			m.HasEvent = true
			f.Err = m.Event.decode(f.Bytes, names)
		}
	}
	return malformed(f.Err, "WriteRequest")
}

// BatchRequest is the message rpcpb.BatchRequest. NextEvent decodes its events.
type BatchRequest struct {
	ID         uuid.UUID
	EncodedID  []byte // the ID as it was sent, for the reply to echo
	HasOptions bool
	Options    WriteOptions
	Final      bool
	events     wire.Fields
}

// Decode decodes all fields but the events.
func (m *BatchRequest) Decode(b []byte) error {
	f := wire.Fields{Rest: b}
	*m = BatchRequest{events: f}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			m.EncodedID = f.Bytes
			m.ID, f.Err = decodeUUID(f.Bytes)
		case 2<<3 | wire.Text:
			m.HasOptions = true
			f.Err = m.Options.decode(f.Bytes)
		case 4<<3 | wire.Varint:
			m.Final = f.Number != 0
		}
	}
	return malformed(f.Err, "BatchRequest")
}

// NextEvent decodes the next event into e. It returns false after the last event or on an error. names may be nil.
func (m *BatchRequest) NextEvent(e *ProposedEvent, names *messages.Names) (bool, error) {
	for m.events.Next() {
		if m.events.Key == 3<<3|wire.Text {
			err := e.decode(m.events.Bytes, names)
			return err == nil, malformed(err, "ProposedEvent")
		}
	}
	return false, nil
}

// Written is the message rpcpb.Written.
type Written struct {
	Last            int64 // the number of the stream's last event; -1 if it has no events
	Commit, Prepare int64 // the position of the write in the log; -1 if unknown
}

// AppendTo appends an rpcpb.WriteReply with this result.
func (w *Written) AppendTo(b []byte) []byte { return w.appendAs(b, 1) }

func (w *Written) appendAs(b []byte, num protowire.Number) []byte {
	b = wire.AppendHead(b, num, 0)
	start := len(b)

	if w.Last >= 0 {
		b = wire.AppendInt(b, 1, w.Last)
	} else {
		b = wire.AppendHead(b, 2, 0)
	}

	if w.Commit >= 0 {
		b = wire.AppendHead(b, 3, wire.SizeInt(w.Commit)+wire.SizeInt(w.Prepare))
		b = wire.AppendInt(b, 1, w.Commit)
		b = wire.AppendInt(b, 2, w.Prepare)
	} else {
		b = wire.AppendHead(b, 4, 0)
	}

	b[start-1] = byte(len(b) - start) // fill in the length; three integers take under 128 bytes, so one byte holds it
	return b
}

// BatchReply is the message rpcpb.BatchReply.
type BatchReply struct {
	EncodedID []byte // left out if it is empty
	Stream    string
	Error     []byte // an encoded rpcpb.Status, nil if the append has succeeded
	Written   Written
}

// AppendTo appends the message.
func (m *BatchReply) AppendTo(b []byte) []byte {
	if len(m.EncodedID) > 0 {
		b = wire.AppendBytes(b, 1, m.EncodedID)
	}
	if m.Error != nil {
		b = wire.AppendBytes(b, 2, m.Error)
	} else {
		b = m.Written.appendAs(b, 3)
	}
	return appendStream(b, 4, m.Stream)
}
