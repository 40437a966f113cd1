package eventstore

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/messages"
)

// The functions of this file refuse a write that cannot fit into a frame before anything copies its events, because a process
// with a memory limit would die of the copy. They never overestimate a size. The few writes that exceed the limit only because of
// what they leave out, such as the credentials, fail when their frame is encoded.

// checkEvents checks each event, and returns the size of all of them in an append or a transaction.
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

// checkStreamsSize checks the size of an AppendStreams. Its request has the metadata in another form, which can be shorter than
// the JSON.
func checkStreamsSize(appends []StreamAppend) error {
	size := streamsSize(appends, func(metadata []byte) int { return len(metadata) })
	if size > messages.MaxFrame {
		size = streamsSize(appends, jsonTextSize)
	}
	return checkRequestSize(size)
}

func streamsSize(appends []StreamAppend, metadataSize func([]byte) int) (size int64) {
	const fixed = 48 // the ID as text, the format and the heads of the fields
	for _, s := range appends {
		for i := range s.Events {
			e := &s.Events[i]
			// A copy of a stored event has these keys in its metadata, but they are not sent.
			schemaKeys := len("$schema.name") + len(e.Type) + len("$schema.format") + len("Bytes")
			size += int64(fixed + len(s.Stream) + len(e.Type) + len(e.Data) + max(0, metadataSize(e.Metadata)-schemaKeys))
		}
	}
	return size
}

// checkCustomSize checks the size of the metadata of a stream before it is encoded.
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

// jsonTextSize returns the length of all strings in a JSON value, in which an escape counts as one byte. No encoding of the value
// is shorter.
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
