package rpc

import (
	"strconv"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
)

// Content is the kind of a reply to a read. It is 0 for a kind that this package does not know.
type Content uint8

// The value of each kind is its protobuf field number.
const (
	HasEvent        Content = 1
	HasConfirmation Content = 2
	HasCheckpoint   Content = 3
	HasNotFound     Content = 4
	HasFirstNumber  Content = 5
	HasLastNumber   Content = 6
	HasCaughtUp     Content = 8
)

// ReadReply is the message rpcpb.ReadReply. It also stands for rpcpb.GroupReadReply, whose two fields are the same.
type ReadReply struct {
	Content         Content
	Event           Event // only valid for HasEvent
	Number          int64 // the event number for HasFirstNumber, HasLastNumber or HasCaughtUp; -1 if there is none
	Commit, Prepare int64 // the log position for HasCheckpoint or HasCaughtUp; -1 if there is none
}

// Decode decodes the message. The data of the event refer to the memory of b. names may be nil.
func (m *ReadReply) Decode(b []byte, names *messages.Names) error {
	m.reset(0)

	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			m.reset(HasEvent)
			f.Err = m.Event.decode(f.Bytes, names)
		case 2<<3 | wire.Text, 4<<3 | wire.Text:
			m.reset(Content(f.Key >> 3))
		case 3<<3 | wire.Text:
			m.reset(HasCheckpoint)
			m.Commit, m.Prepare, f.Err = decodePosition(f.Bytes)
		case 5<<3 | wire.Varint, 6<<3 | wire.Varint:
			m.reset(Content(f.Key >> 3))
			m.Number = int64(f.Number)
		case 8<<3 | wire.Text:
			m.reset(HasCaughtUp)
			f.Err = m.decodeCaughtUp(f.Bytes)
		}
	}
	return malformed(f.Err, "ReadReply")
}

func (m *ReadReply) reset(c Content) {
	m.Content = c
	m.Number = -1
	m.Commit = -1
	m.Prepare = -1
}

func (m *ReadReply) decodeCaughtUp(b []byte) error {
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 2<<3 | wire.Varint:
			m.Number = int64(f.Number)
		case 3<<3 | wire.Text:
			m.Commit, m.Prepare, f.Err = decodePosition(f.Bytes)
		}
	}
	return f.Err
}

func decodePosition(b []byte) (commit, prepare int64, err error) {
	c, p, err := decodePair(b)
	return int64(c), int64(p), err
}

// Original returns the record in the stream that was read: the link, or else the event.
func (e *Event) Original() *Record {
	if e.HasLink {
		return &e.Link
	}
	return &e.Event
}

func (e *Event) decode(b []byte, names *messages.Names) error {
	*e = Event{Commit: -1}
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			e.HasEvent = true
			f.Err = e.Event.decode(f.Bytes, names)
		case 2<<3 | wire.Text:
			e.HasLink = true
			f.Err = e.Link.decode(f.Bytes, names)
		case 3<<3 | wire.Varint:
			e.Commit = int64(f.Number)
		case 4<<3 | wire.Text:
			e.Commit = -1
		case 5<<3 | wire.Varint:
			e.HasRetries = true
			e.Retries = int32(f.Number)
		case 6<<3 | wire.Text:
			e.HasRetries = false
			e.Retries = 0
		}
	}
	return f.Err
}

func (r *Record) decode(b []byte, names *messages.Names) error {
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			r.ID, f.Err = decodeUUID(f.Bytes)
		case 2<<3 | wire.Text:
			var name []byte
			name, f.Err = decodeStream(f.Bytes)
			r.Stream = names.String(name)
		case 3<<3 | wire.Varint:
			r.Number = int64(f.Number)
		case 4<<3 | wire.Varint:
			r.Prepare = int64(f.Number)
		case 5<<3 | wire.Varint:
			r.Commit = int64(f.Number)
		case 6<<3 | wire.Text:
			f.Err = r.decodeEntry(f.Bytes, names)
		case 7<<3 | wire.Text:
			r.Metadata = f.Bytes
		case 8<<3 | wire.Text:
			r.Data = f.Bytes
		}
	}
	return f.Err
}

func (r *Record) decodeEntry(b []byte, names *messages.Names) error {
	key, value, err := decodeEntry(b)
	switch string(key) {
	case keyType:
		r.Type = names.String(value)
	case keyContentType:
		r.ContentType = 0
		if string(value) == typeJSON {
			r.ContentType = 1
		}
		r.MetadataType = r.ContentType // gRPC has one content type for both data and metadata
	case keyCreated:
		r.Created = 0
		r.CreatedEpoch = 0
		if ticks, err := strconv.ParseInt(string(value), 10, 64); err == nil {
			r.Created = ticks + ticksAt1970
			r.CreatedEpoch = ticks / 10_000
		}
	}
	return err
}

// decodeEntry decodes one key and value of a protobuf map of strings.
func decodeEntry(b []byte) (key, value []byte, err error) {
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			key = f.Bytes
		case 2<<3 | wire.Text:
			value = f.Bytes
		}
	}
	return key, value, f.Err
}

// decodeStream decodes an rpcpb.StreamName.
func decodeStream(b []byte) (name []byte, err error) {
	f := wire.Fields{Rest: b}
	for f.Next() {
		if f.Key == 3<<3|wire.Text {
			name = f.Bytes
		}
	}
	return name, f.Err
}
