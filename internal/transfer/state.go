package transfer

import (
	"bytes"
	"encoding/json"
	"maps"
	"math"
	"strconv"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

const (
	// FillerType is the type of the events that take the numbers of events which cannot be read any more. The metadata
	// of their stream hides them.
	FillerType = "$filler"

	tombstoneType     = "$streamDeleted"
	linkType          = "$>"
	keyTruncateBefore = "$tb"

	// copiedMark is the end of the id of each metadata event that a run writes. So a later run can tell metadata that
	// are out of date from those that somebody has set on the sink.
	copiedMark = "copied"
)

// state is what one side has of a stream.
type state struct {
	last      int64 // the number of the last event, -1 without events
	lastID    uuid.UUID
	run       int64 // all events from this number to last are in the log
	beforeRun int64 // the last event in the log before them, or -1
	filler    int64 // the number of the last filler, or -1
	metadata  []byte
	version   eventstore.ExpectedVersion // of the metadata
	copied    bool                       // a run has written the metadata, and no program has changed them since
	soft      bool                       // the stream is soft-deleted
	hard      bool
}

var noStream = state{last: -1, beforeRun: -1, filler: -1, version: eventstore.NoStream}

// apply changes the state for the next event in the log of a server. The event is in the stream or in its metadata.
//
// A write to a soft-deleted stream makes the server write new metadata a moment later. A round can end between the two,
// so apply makes the same change at once.
func (s *state) apply(e *eventstore.Event, isMetadata bool) {
	switch {
	case isMetadata:
		restores := s.soft && e.Number == int64(s.version)+1
		s.copied = bytes.HasSuffix(e.ID[:], []byte(copiedMark)) || s.copied && sameMetadata(e.Data, s.metadata)
		s.version, s.metadata = e.Version(), nil
		if e.JSON { // servers ignore other metadata
			s.metadata = bytes.Clone(e.Data)
		}
		m, _ := rulesOf(s.metadata)
		if s.soft = m.SoftDeleted(); restores && !s.soft && m.TruncateBefore <= s.last {
			s.metadata = truncatedBefore(s.metadata, s.last+1)
		}
	case isTombstone(e):
		s.soft, s.hard = false, true
	default:
		if s.soft {
			s.soft, s.metadata = false, truncatedBefore(s.metadata, e.Number)
		}
		if e.Number != s.last+1 {
			s.run, s.beforeRun = e.Number, s.last
		}
		if s.last, s.lastID = e.Number, e.ID; e.Type == FillerType {
			s.filler = e.Number
		}
	}
}

func isTombstone(e *eventstore.Event) bool {
	return e.Type == tombstoneType && e.Number >= math.MaxInt32
}

// first returns the number of the first event that can be read, or last+1. It does not know which events have expired.
func (s *state) first() int64 {
	if s.soft || s.hard {
		return s.last + 1
	}
	m, _ := rulesOf(s.metadata)
	first := m.TruncateBefore
	if m.MaxCount > 0 {
		first = max(first, s.last+1-m.MaxCount)
	}
	if first > s.beforeRun {
		first = max(first, s.run)
	}
	return min(first, s.last+1)
}

// rulesOf parses metadata. It returns no rules and false for metadata that are not valid.
func rulesOf(metadata []byte) (m eventstore.StreamMetadata, valid bool) {
	if len(metadata) > 0 && decodeMetadata(metadata, &m) != nil {
		return eventstore.StreamMetadata{}, false
	}
	return m, true
}

// decodeMetadata accepts a byte-order mark and text after the value, as servers do.
func decodeMetadata(metadata []byte, v any) error {
	return json.NewDecoder(bytes.NewReader(bytes.TrimPrefix(metadata, []byte("\uFEFF")))).Decode(v)
}

// keysOf returns the keys of metadata with their values. Metadata that are no JSON object have none.
func keysOf(metadata []byte) map[string]json.RawMessage {
	var keys map[string]json.RawMessage
	if len(metadata) == 0 || decodeMetadata(metadata, &keys) != nil || keys == nil {
		return map[string]json.RawMessage{}
	}
	return keys
}

func encodeKeys(keys map[string]json.RawMessage) []byte {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(keys) // the values were decoded from JSON
	return bytes.TrimSpace(b.Bytes())
}

// truncatedBefore returns metadata with another $tb, or without one for 0.
func truncatedBefore(metadata []byte, number int64) []byte {
	keys := keysOf(metadata)
	if keys[keyTruncateBefore] = strconv.AppendInt(nil, number, 10); number == 0 {
		delete(keys, keyTruncateBefore)
	}
	return encodeKeys(keys)
}

// merged returns the keys of own, and those of other that own lacks.
func merged(own, other []byte) []byte {
	keys := keysOf(other)
	maps.Copy(keys, keysOf(own))
	return encodeKeys(keys)
}

func sameMetadata(a, b []byte) bool {
	return bytes.Equal(a, b) || bytes.Equal(encodeKeys(keysOf(a)), encodeKeys(keysOf(b)))
}

// sameRules reports whether metadata differ only in $tb.
func sameRules(a, b []byte) bool { return bytes.Equal(truncatedBefore(a, 0), truncatedBefore(b, 0)) }
