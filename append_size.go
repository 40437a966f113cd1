package eventstore

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/messages"
)

// The functions in this file reject a write that cannot fit into a frame before its events are copied, because the copy
// could kill a process that has a memory limit. They never overestimate a size. A few writes exceed the limit only
// because of parts that are not counted here, such as the credentials, and fail later, when their frame is encoded.

// checkEvents validates the events of an append or a transaction and returns their total encoded size.
func checkEvents(events []EventData) (size int64, err error) {
	for i := range events {
		err = events[i].check()
		if err != nil {
			return 0, fmt.Errorf("events[%d]: %w", i, err)
		}
		size += events[i].encodedSize()
	}
	return size, nil
}

// encodedSize returns how many bytes the event takes in the protobuf message of an append.
func (e *EventData) encodedSize() int64 {
	const fixed = 22 // the ID and the two content types
	size := fixed + fieldSize(len(e.Type)) + fieldSize(len(e.Data))
	if e.Metadata != nil {
		size += fieldSize(len(e.Metadata))
	}
	return int64(fieldSize(size))
}

// fieldSize returns the size of a protobuf field with n bytes and a tag of one byte.
func fieldSize(n int) int { return 1 + protowire.SizeBytes(n) }

// checkStreamsSize returns an error if an AppendStreams request cannot fit into a frame. Event metadata can shrink when
// we encode it. So if the request looks too large, we measure it again and count only the strings in the JSON metadata.
func checkStreamsSize(appends []StreamAppend) error {
	size := streamsSize(appends, func(metadata []byte) int { return len(metadata) })
	if size > messages.MaxFrame {
		size = streamsSize(appends, jsonTextSize)
	}
	return checkRequestSize(size)
}

// streamsSize estimates the size of an AppendStreams request. metadataSize measures the metadata of one event.
func streamsSize(appends []StreamAppend, metadataSize func([]byte) int) (size int64) {
	const fixed = 48 // the ID as text, the data format, and the tags and lengths of the fields
	for _, s := range appends {
		for i := range s.Events {
			e := &s.Events[i]
			// Do not count the $schema keys. An event copied from the server has them in its metadata, but we do not
			// send them.
			schemaKeys := len("$schema.name") + len(e.Type) + len("$schema.format") + len("Bytes")
			size += int64(fixed + len(s.Stream) + len(e.Type) + len(e.Data) + max(0, metadataSize(e.Metadata)-schemaKeys))
		}
	}
	return size
}

// checkCustomSize returns an error if the custom keys and values alone are too large for a metadata event. It
// lets a caller reject the metadata before encoding it.
func (m *StreamMetadata) checkCustomSize() error {
	var size int64
	for key, value := range m.Custom {
		size += int64(len(key) + jsonTextSize(value))
	}
	if size > maxEventSize {
		return fmt.Errorf("%w: the metadata has at least %d bytes, but the limit is %d", ErrTooLarge, size, maxEventSize)
	}
	return nil
}

// jsonTextSize returns the total length of the strings in a JSON value, counting an escape sequence as one byte. It is
// a lower bound for the size of the value in any encoding.
func jsonTextSize(value []byte) (size int) {
	inString := false
	for i := 0; i < len(value); i++ {
		if value[i] == '"' {
			inString = !inString
			continue
		}
		if !inString {
			continue
		}

		size++
		if value[i] == '\\' && i+1 < len(value) {
			i++
			if value[i] == 'u' {
				i += len("XXXX")
			}
		}
	}
	return size
}

func checkRequestSize(size int64) error {
	if size <= messages.MaxFrame {
		return nil
	}
	return fmt.Errorf("%w: %w: the events take at least %d bytes, but the limit is %d; write fewer events per call",
		ErrTooLarge, messages.ErrFrameTooLarge, size, messages.MaxFrame)
}
