package messages

import (
	"encoding/binary"
	"fmt"

	"github.com/google/uuid"
)

// EventStore sends event IDs in the byte order of a .NET GUID: the first three groups, of 4, 2 and 2 bytes, are
// little-endian, and the last 8 bytes keep their order. Only this file converts between the two orders. Without the
// conversion, IDs would differ from the IDs that HTTP, projections and other clients show. See
// docs/maintainers/protocol.md, "GUID byte order".

// AppendGUID appends id in the byte order of the protocol.
func AppendGUID(b []byte, id uuid.UUID) []byte {
	return append(b, id[3], id[2], id[1], id[0], id[5], id[4], id[7], id[6],
		id[8], id[9], id[10], id[11], id[12], id[13], id[14], id[15])
}

// ParseGUID decodes an ID from the byte order of the protocol. It returns the zero ID for an empty slice, and an error
// for any other length but 16.
func ParseGUID(b []byte) (uuid.UUID, error) {
	if len(b) == 0 {
		return uuid.UUID{}, nil
	}
	if len(b) != 16 {
		return uuid.UUID{}, fmt.Errorf("%w: the event ID has %d bytes, want 16", ErrMalformed, len(b))
	}
	return parseGUID(b), nil
}

// parseGUID converts 16 bytes in .NET byte order to a UUID. It runs for every event, so it copies whole groups of bytes
// rather than single bytes.
func parseGUID(b []byte) (id uuid.UUID) {
	_ = b[15] // one bounds check for all accesses below
	binary.BigEndian.PutUint32(id[0:], binary.LittleEndian.Uint32(b[0:]))
	binary.BigEndian.PutUint16(id[4:], binary.LittleEndian.Uint16(b[4:]))
	binary.BigEndian.PutUint16(id[6:], binary.LittleEndian.Uint16(b[6:]))
	copy(id[8:], b[8:16])
	return id
}
