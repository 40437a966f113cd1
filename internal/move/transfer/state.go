package transfer

import (
	"bytes"
	"math"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/move/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

const (
	tombstoneType = "$streamDeleted"
	linkType      = "$>"

	// The types of the events in a stream of typed.StreamKeys.
	keyType, erasedKeyType = "personal-key", "personal-key-erased"

	// copiedMark is the end of the id of each metadata event that a run writes. So a later run can tell metadata that
	// are out of date from those that somebody has set on the sink.
	copiedMark = "copied"
)

// state is what one side has of a stream.
type state struct {
	last      int64 // the number of the last event, -1 without events
	lastID    uuid.UUID
	run       int64                      // all events from this number to last are in the log
	beforeRun int64                      // the last event in the log before them, or -1
	filler    int64                      // the number of the last filler, or -1
	erased    int64                      // the number of the last event that erases a key, or 0
	isKey     bool                       // the stream has a key of package typed
	metadata  []byte                     // see harmless
	ignored   bool                       // the server ignores the original of the metadata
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
		s.copied = bytes.HasSuffix(e.ID[:], []byte(copiedMark)) || s.copied && streammeta.Same(e.Data, s.metadata)
		s.version = e.Version()
		s.metadata, s.ignored = harmless(e.Data, e.JSON)
		m := rulesOf(s.metadata)
		if s.soft = m.SoftDeleted(); restores && !s.soft && m.TruncateBefore <= s.last {
			s.metadata = streammeta.WithTruncateBefore(s.metadata, s.last+1)
		}
	case isTombstone(e):
		s.soft, s.hard = false, true
	default:
		if s.soft {
			s.soft, s.metadata = false, streammeta.WithTruncateBefore(s.metadata, e.Number)
		}
		if e.Number != s.last+1 {
			s.run, s.beforeRun = e.Number, s.last
		}
		switch s.last, s.lastID = e.Number, e.ID; e.Type {
		case scope.FillerType:
			s.filler = e.Number
		case keyType:
			s.isKey = true
		case erasedKeyType:
			s.isKey, s.erased = true, e.Number
		}
	}
}

func isTombstone(e *eventstore.Event) bool {
	return e.Type == tombstoneType && e.Number >= math.MaxInt32
}

// firstByRules returns the number of the first event that $tb and $maxCount leave readable, or last+1.
func (s *state) firstByRules() int64 {
	if s.soft || s.hard {
		return s.last + 1
	}
	m := rulesOf(s.metadata)
	first := m.TruncateBefore
	if m.MaxCount > 0 {
		first = max(first, s.last+1-m.MaxCount)
	}
	return min(first, s.last+1)
}

// first is firstByRules without the events that a scavenge has removed. It does not know which events have expired.
func (s *state) first() int64 {
	first := s.firstByRules()
	if first > s.beforeRun {
		first = max(first, s.run)
	}
	return min(first, s.last+1)
}
