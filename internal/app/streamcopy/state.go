package streamcopy

import (
	"bytes"
	"math"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

const (
	tombstoneType = "$streamDeleted"
	// LinkType is the event type of a link.
	LinkType = "$>"

	// ErasedKeyType and keyType are the types of the events in a stream of typed.StreamKeys.
	ErasedKeyType = "personal-key-erased"
	keyType       = "personal-key"

	// copiedIDSuffix ends the ID of every metadata event that we write. It lets us recognize our own writes later, so
	// that we do not overwrite somebody else's.
	copiedIDSuffix = "copied"
)

// State is what one side has of a stream.
type State struct {
	Last      int64 // the number of the last event, -1 without events
	LastID    uuid.UUID
	RunStart  int64                      // all events from this number to Last are in the log
	beforeRun int64                      // the last event number before the log's latest gap in numbering, or -1
	filler    int64                      // the number of the last dummy event that replaces a deleted one, or -1
	erased    int64                      // the number of the last event that erases an encryption key, or 0
	IsKey     bool                       // the stream has a key of package typed
	Metadata  []byte                     // as returned by Harmless
	Ignored   bool                       // the server ignores the original of the metadata
	Version   eventstore.ExpectedVersion // the version of the metadata stream
	Copied    bool                       // a run wrote the metadata, and no program has changed it since
	Soft      bool                       // the stream is soft-deleted
	Hard      bool
}

// NoStream is the state of a stream without events or metadata.
var NoStream = State{Last: -1, beforeRun: -1, filler: -1, Version: eventstore.NoStream}

// Apply updates the state with the next event of a server's log. The event belongs to the stream or to its metadata.
//
// A write to a soft-deleted stream makes the server write new metadata a moment later. A round can end between the two,
// so Apply makes the same change at once.
func (s *State) Apply(e *eventstore.Event, isMetadata bool) {
	switch {
	case isMetadata:
		restores := s.Soft && e.Number == int64(s.Version)+1
		hasCopiedID := bytes.HasSuffix(e.ID[:], []byte(copiedIDSuffix))
		isUnchangedCopy := !hasCopiedID && s.Copied && streammeta.Same(e.Data, s.Metadata)
		s.Copied = hasCopiedID || isUnchangedCopy
		s.Version = e.Version()
		s.Metadata, s.Ignored = Harmless(e.Data, e.JSON)

		m := RulesOf(s.Metadata)
		s.Soft = m.SoftDeleted()
		if restores && !s.Soft && m.TruncateBefore <= s.Last {
			s.Metadata = streammeta.WithTruncateBefore(s.Metadata, s.Last+1)
		}
	case IsTombstone(e):
		s.Soft = false
		s.Hard = true
	default:
		if s.Soft {
			s.Soft = false
			s.Metadata = streammeta.WithTruncateBefore(s.Metadata, e.Number)
		}

		if e.Number != s.Last+1 {
			s.RunStart = e.Number
			s.beforeRun = s.Last
		}
		s.Last = e.Number
		s.LastID = e.ID

		switch e.Type {
		case scope.FillerType:
			s.filler = e.Number
		case keyType:
			s.IsKey = true
		case ErasedKeyType:
			s.IsKey = true
			s.erased = e.Number
		}
	}
}

// IsTombstone reports whether a hard delete has written the event.
func IsTombstone(e *eventstore.Event) bool {
	return e.Type == tombstoneType && e.Number >= math.MaxInt32
}

// FirstByRules returns the number of the first event that $tb and $maxCount leave readable, or last+1.
func (s *State) FirstByRules() int64 {
	if s.Soft || s.Hard {
		return s.Last + 1
	}
	m := RulesOf(s.Metadata)
	first := m.TruncateBefore
	if m.MaxCount > 0 {
		first = max(first, s.Last+1-m.MaxCount)
	}
	return min(first, s.Last+1)
}

// first returns the number of the oldest event that the stream still retains. It does not consider expiry by age.
func (s *State) first() int64 {
	first := s.FirstByRules()
	if first > s.beforeRun {
		first = max(first, s.RunStart)
	}
	return min(first, s.Last+1)
}
