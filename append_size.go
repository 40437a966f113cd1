package eventstore

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/messages"
)

// The functions in this file reject an oversized write before we copy its events, which could exhaust a memory limit.
// They never overestimate the size, so a write that fits into a network frame always passes. They can underestimate it,
// for example by ignoring the credentials. An oversized write that slips through fails later, when it is encoded.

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
	const fixed = 22 // bytes for the event ID and for the content types of the data and the metadata
	size := fixed + fieldSize(len(e.Type)) + fieldSize(len(e.Data))
	if e.Metadata != nil {
		size += fieldSize(len(e.Metadata))
	}
	return int64(fieldSize(size))
}

// payloadSize returns how many bytes the events count against WithMaxInFlightBytes.
func payloadSize(events []EventData) (size int64) {
	for i := range events {
		size += int64(len(events[i].Type) + len(events[i].Data) + len(events[i].Metadata))
	}
	return size
}

// fieldSize returns the size of a protobuf field with n bytes and a tag of one byte.
func fieldSize(n int) int { return 1 + protowire.SizeBytes(n) }

func checkStreamsSize(appends []StreamAppend) error {
	size := streamsSize(appends, func(metadata []byte) int { return len(metadata) })
	if size > messages.MaxFrame {
		// The request seems too large, but we measured its metadata as JSON, and the protobuf that we send can be
		// smaller. To avoid rejecting a request that fits, do a slower count of only the JSON's strings.
		size = streamsSize(appends, jsonTextSize)
	}
	return checkRequestSize(size)
}

// streamsSize estimates the size of an AppendStreams request. metadataSize measures the metadata of one event.
func streamsSize(appends []StreamAppend, metadataSize func([]byte) int) (size int64) {
	const fixed = 48 // overhead per event in bytes: its ID as text, its data format, and protobuf tags and lengths
	for _, s := range appends {
		for i := range s.Events {
			e := &s.Events[i]
			// Don't count the two $schema keys, which we strip from the metadata before sending. An event copied from
			// the server may have them. Always subtract them, because the estimate must never be too high.
			schemaKeys := len("$schema.name") + len(e.Type) + len("$schema.format") + len("Bytes")
			size += int64(fixed + len(s.Stream) + len(e.Type) + len(e.Data) + max(0, metadataSize(e.Metadata)-schemaKeys))
		}
	}
	return size
}

// checkCustomSize lets a caller reject metadata before encoding it, if the custom keys and values alone are too large.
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
