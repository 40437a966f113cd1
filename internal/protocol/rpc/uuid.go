package rpc

import (
	"encoding/binary"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
)

// NewUUID returns an id as a generated message.
func NewUUID(id uuid.UUID) *rpcpb.UUID {
	high, low := halves(id)
	return &rpcpb.UUID{Form: &rpcpb.UUID_Halves_{Halves: &rpcpb.UUID_Halves{High: high, Low: low}}}
}

// ParseUUID returns the ID in a generated message, or the zero ID if it is missing or invalid.
func ParseUUID(m *rpcpb.UUID) uuid.UUID {
	if h := m.GetHalves(); h != nil {
		return fromHalves(uint64(h.GetHigh()), uint64(h.GetLow()))
	}
	return parseText([]byte(m.GetText()))
}

func halves(id uuid.UUID) (high, low int64) {
	return int64(binary.BigEndian.Uint64(id[:8])), int64(binary.BigEndian.Uint64(id[8:]))
}

func fromHalves(high, low uint64) (id uuid.UUID) {
	binary.BigEndian.PutUint64(id[:8], high)
	binary.BigEndian.PutUint64(id[8:], low)
	return id
}

func parseText(text []byte) uuid.UUID {
	id, err := uuid.ParseBytes(text)
	if err != nil {
		return uuid.UUID{}
	}
	return id
}

// textSize is the length of a UUID in its text form.
const textSize = 36

// sizeUUID returns the size of the field that appendUUID appends.
func sizeUUID(id uuid.UUID, asText bool) int {
	if asText {
		return 4 + textSize
	}
	high, low := halves(id)
	return 4 + wire.SizeInt(high) + wire.SizeInt(low)
}

// appendUUID appends a UUID as a protobuf field, either as text or as two 64-bit integers.
func appendUUID(b []byte, num protowire.Number, id uuid.UUID, asText bool) []byte {
	size := sizeUUID(id, asText)
	b = wire.AppendHead(b, num, size-2)
	if asText {
		return wire.AppendString(b, 2, id.String())
	}

	high, low := halves(id)
	b = wire.AppendHead(b, 1, size-4)
	b = wire.AppendInt(b, 1, high)
	return wire.AppendInt(b, 2, low)
}

// decodeUUID decodes a protobuf UUID message. A missing or invalid UUID yields the zero ID, and only malformed protobuf
// is an error.
func decodeUUID(b []byte) (id uuid.UUID, err error) {
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			var high, low uint64
			high, low, f.Err = decodePair(f.Bytes)
			id = fromHalves(high, low)
		case 2<<3 | wire.Text:
			id = parseText(f.Bytes)
		}
	}
	return id, malformed(f.Err, "UUID")
}
