package rpc

import (
	"strconv"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
)

// Over gRPC, each event carries a map of system properties. These are its keys, and the two content types that servers
// send.
const (
	keyType        = "type"
	keyContentType = "content-type"
	keyCreated     = "created"
	typeJSON       = "application/json"
	typeBytes      = "application/octet-stream"
)

// ticksAt1970 converts timestamps between the two protocols. Both count ticks of 100 ns, but gRPC counts from 1970 and
// the TCP protocol from the year 1.
var ticksAt1970 = messages.Ticks(time.Unix(0, 0))

// Record is a stored event with its position.
type Record struct {
	messages.EventRecord
	Commit, Prepare int64
}

// Event is the message rpcpb.Event.
type Event struct {
	HasEvent, HasLink bool // a link points to another event; HasEvent is false if that event does not exist
	Event, Link       Record
	Commit            int64 // the log position of the link, or else of the event; -1 for none
	HasRetries        bool
	Retries           int32
}

// AppendTo appends the event to a protobuf reply. If textIDs is true, UUIDs are written as text.
func (e *Event) AppendTo(b []byte, textIDs bool) []byte {
	var event, link recordEncoder
	size := 2 // the size of the empty protobuf field that means "no position"
	if e.Commit >= 0 {
		size = wire.SizeInt(e.Commit)
	}
	if e.HasEvent {
		event.measure(&e.Event, textIDs)
		size += wire.SizeText(event.size)
	}
	if e.HasLink {
		link.measure(&e.Link, textIDs)
		size += wire.SizeText(link.size)
	}
	if e.HasRetries {
		size += wire.SizeInt(int64(e.Retries))
	}

	b = wire.AppendHead(b, 1, size) // every type of reply that carries an event has it in field 1
	if e.HasEvent {
		b = event.appendTo(b, 1, &e.Event, textIDs)
	}
	if e.HasLink {
		b = link.appendTo(b, 2, &e.Link, textIDs)
	}
	if e.Commit >= 0 {
		b = wire.AppendInt(b, 3, e.Commit)
	} else {
		b = wire.AppendHead(b, 4, 0)
	}
	if e.HasRetries {
		b = wire.AppendInt(b, 5, int64(e.Retries))
	}
	return b
}

// recordEncoder encodes a stored event in two passes, because protobuf puts a message's size before its content. It
// keeps the results of the sizing pass for the writing pass.
type recordEncoder struct {
	size    int
	created [20]byte // the event's timestamp as decimal text, formatted once for both sizing and writing
	digits  int      // how many bytes of created are used
}

func (enc *recordEncoder) measure(r *Record, textIDs bool) {
	enc.digits = len(strconv.AppendInt(enc.created[:0], r.Created-ticksAt1970, 10))
	enc.size = sizeUUID(r.ID, textIDs) + wire.SizeText(wire.SizeText(len(r.Stream))) +
		wire.SizeInt(r.Number) + wire.SizeInt(r.Prepare) + wire.SizeInt(r.Commit) +
		sizeEntry(keyType, len(r.Type)) + sizeEntry(keyContentType, len(contentType(r.ContentType))) +
		sizeEntry(keyCreated, enc.digits) + wire.SizeText(len(r.Metadata)) + wire.SizeText(len(r.Data))
}

func (enc *recordEncoder) appendTo(b []byte, num protowire.Number, r *Record, textIDs bool) []byte {
	b = appendUUID(wire.AppendHead(b, num, enc.size), 1, r.ID, textIDs)
	b = appendStream(b, 2, r.Stream)
	b = wire.AppendInt(b, 3, r.Number)
	b = wire.AppendInt(b, 4, r.Prepare)
	b = wire.AppendInt(b, 5, r.Commit)

	b = appendEntry(b, 6, keyType, r.Type)
	b = appendEntry(b, 6, keyContentType, contentType(r.ContentType))
	b = appendEntry(b, 6, keyCreated, enc.created[:enc.digits])

	b = wire.AppendBytes(b, 7, r.Metadata)
	return wire.AppendBytes(b, 8, r.Data)
}

// contentType converts the TCP protocol's numeric content type to a MIME type.
func contentType(number int32) string {
	if number == 1 {
		return typeJSON
	}
	return typeBytes
}

// appendStream appends a stream name as a protobuf field, wrapped in an rpcpb.StreamName message.
func appendStream(b []byte, num protowire.Number, stream string) []byte {
	return wire.AppendString(wire.AppendHead(b, num, wire.SizeText(len(stream))), 3, stream)
}

// sizeEntry returns the size of the field that appendEntry appends for a value of n bytes.
func sizeEntry(key string, n int) int {
	return wire.SizeText(wire.SizeText(len(key)) + wire.SizeText(n))
}

// appendEntry appends one key and value of a protobuf map field.
func appendEntry[T string | []byte](b []byte, num protowire.Number, key string, value T) []byte {
	b = wire.AppendHead(b, num, wire.SizeText(len(key))+wire.SizeText(len(value)))
	return append(wire.AppendHead(wire.AppendString(b, 1, key), 2, len(value)), value...)
}
