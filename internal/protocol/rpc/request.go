package rpc

import (
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
)

// This file has the client's side of two gRPC exchanges: batched appends, and acknowledgments of consumed events.

// BatchPart is the message rpcpb.BatchRequest as a client sends it.
type BatchPart struct {
	ID     uuid.UUID
	Events []messages.NewEvent
	Final  bool

	// Only the first part of an append has these fields. Expect is 0 in all others.
	Stream  string
	Expect  Expectation
	Number  int64 // for ExpectNumber
	Timeout time.Duration
}

// AppendTo appends the message.
func (m *BatchPart) AppendTo(b []byte) []byte {
	b = appendUUID(b, 1, m.ID, false)
	if m.Expect != 0 {
		b = m.appendOptions(b)
	}

	for i := range m.Events {
		e := &m.Events[i]
		b = appendUUID(wire.AppendHead(b, 3, ProposedSize(e)), 1, e.ID, false)
		b = appendEntry(b, 2, keyType, e.Type)
		b = appendEntry(b, 2, keyContentType, contentType(e.ContentType))
		b = wire.AppendBytes(b, 3, e.Metadata)
		b = wire.AppendBytes(b, 4, e.Data)
	}

	return wire.AppendBool(b, 4, m.Final)
}

func (m *BatchPart) appendOptions(b []byte) []byte {
	seconds, nanos := int64(m.Timeout/time.Second), int64(m.Timeout%time.Second)
	timeout, expected := wire.SizeInt(seconds)+wire.SizeInt(nanos), wire.SizeText(0)
	if m.Expect == ExpectNumber {
		expected = wire.SizeInt(m.Number)
	}

	b = wire.AppendHead(b, 2, wire.SizeText(wire.SizeText(len(m.Stream)))+expected+wire.SizeText(timeout))
	b = appendStream(b, 1, m.Stream)
	if m.Expect == ExpectNumber {
		b = wire.AppendInt(b, 2, m.Number)
	} else {
		b = append(b, byte(m.Expect)<<3|wire.Text, 0)
	}

	b = wire.AppendHead(b, 7, timeout)
	b = wire.AppendInt(b, 1, seconds)
	return wire.AppendInt(b, 2, nanos)
}

// ProposedSize returns the size of an event as an rpcpb.ProposedEvent.
func ProposedSize(e *messages.NewEvent) int {
	return sizeUUID(e.ID, false) + sizeEntry(keyType, len(e.Type)) +
		sizeEntry(keyContentType, len(contentType(e.ContentType))) +
		wire.SizeText(len(e.Metadata)) + wire.SizeText(len(e.Data))
}

// BatchResult is the message rpcpb.BatchReply as a client reads it.
type BatchResult struct {
	ID         uuid.UUID
	HasWritten bool    // the append has succeeded
	Written    Written // only valid with HasWritten
	Error      []byte  // an encoded rpcpb.Status. It refers to the memory of the message
}

// Decode decodes the message.
func (m *BatchResult) Decode(b []byte) error {
	*m = BatchResult{}

	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			m.ID, f.Err = decodeUUID(f.Bytes)
		case 2<<3 | wire.Text:
			m.HasWritten = false
			m.Error = f.Bytes
		case 3<<3 | wire.Text:
			m.HasWritten = true
			m.Error = nil
			f.Err = m.Written.decode(f.Bytes)
		}
	}
	return malformed(f.Err, "BatchReply")
}

func (w *Written) decode(b []byte) error {
	*w = Written{Last: -1, Commit: -1, Prepare: -1}

	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Varint:
			w.Last = int64(f.Number)
		case 2<<3 | wire.Text:
			w.Last = -1
		case 3<<3 | wire.Text:
			w.Commit, w.Prepare, f.Err = decodePosition(f.Bytes)
		case 4<<3 | wire.Text:
			w.Commit = -1
			w.Prepare = -1
		}
	}
	return f.Err
}

// AppendAck appends an rpcpb.GroupRead that acknowledges events.
func AppendAck(b []byte, ids []uuid.UUID) []byte {
	size := 0
	for _, id := range ids {
		size += sizeUUID(id, false)
	}

	b = wire.AppendHead(b, 2, size)
	for _, id := range ids {
		b = appendUUID(b, 2, id, false)
	}
	return b
}
