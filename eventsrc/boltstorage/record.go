package boltstorage

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// An event is stored as this record:
//
//	1 byte    1, the version of the record
//	1 byte    1 if the data is JSON, otherwise 0
//	8 bytes   the time in nanoseconds since 1970, big endian
//	16 bytes  the id
//	          the type, the data and the metadata, each after its length (binary.AppendUvarint)
const (
	recordVersion = 1
	recordStart   = 1 + 1 + 8 + 16
)

func encode(e eventstore.EventData, created time.Time) []byte {
	record := make([]byte, 0, recordStart+3*binary.MaxVarintLen32+len(e.Type)+len(e.Data)+len(e.Metadata))
	record = append(record, recordVersion, 0)
	if e.JSON {
		record[1] = 1
	}
	record = binary.BigEndian.AppendUint64(record, uint64(created.UnixNano()))
	record = append(record, e.ID[:]...)

	for _, part := range [][]byte{[]byte(e.Type), e.Data, e.Metadata} {
		record = binary.AppendUvarint(record, uint64(len(part)))
		record = append(record, part...)
	}
	return record
}

// decode parses a stored record into an event, which shares no memory with the record.
func decode(stream string, number int64, record []byte) (*eventstore.Event, error) {
	if len(record) < recordStart || record[0] != recordVersion {
		return nil, fmt.Errorf("decode event %d of %q: the record was written by a later release or is corrupt", number, stream)
	}

	rest := slices.Clone(record[recordStart:])
	var parts [3][]byte
	for i := range parts {
		length, size := binary.Uvarint(rest)
		if size <= 0 || length > uint64(len(rest)-size) {
			return nil, fmt.Errorf("decode event %d of %q: the record is corrupt", number, stream)
		}
		end := size + int(length)
		parts[i], rest = rest[size:end:end], rest[end:]
	}

	return &eventstore.Event{
		Stream:   stream,
		Number:   number,
		ID:       uuid.UUID(record[10:recordStart]),
		Type:     string(parts[0]),
		JSON:     record[1] == 1,
		Data:     parts[1],
		Metadata: parts[2],
		Created:  time.Unix(0, int64(binary.BigEndian.Uint64(record[2:]))).UTC(),
	}, nil
}
