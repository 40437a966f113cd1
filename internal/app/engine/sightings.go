package engine

import (
	"sync"
	"time"

	"github.com/google/uuid"
)

// A deletion keeps the version of a stream, so an append does not notice that a cached state has lost its events. Only
// a read does. So that a busy stream needs few reads, one counts for confirmedFor, unless its client removes events.
const confirmedFor = time.Second

// Sighting is a read that has looked for the last event of a stream, and has found no deletion. The zero value is none.
type Sighting struct {
	at       time.Time
	removals int64 // Streams.removals before the read
}

// newSighting returns the sighting of a read that is about to begin.
func (s *Streams) newSighting() Sighting {
	return Sighting{time.Now(), s.removals()}
}

// IsRecent reports whether a sighting still saves an append its read.
func (s *Streams) IsRecent(seen Sighting) bool {
	return time.Since(seen.at) <= confirmedFor && seen.removals == s.removals()
}

// sightings has the latest sighting of each subject, for at least confirmedFor.
type sightings struct {
	mu            sync.Mutex
	recent, older map[subject]Sighting
	recentSince   time.Time
}

// subject says for which appends a sighting counts.
type subject struct {
	stream string
	event  uuid.UUID // the event that the append must follow; zero for any
}

// addForStream records the read of a round. It also counts for the rounds that follow, which build on that round.
func (s *sightings) addForStream(stream string, removals int64) {
	s.add(subject{stream: stream}, Sighting{time.Now(), removals})
}

// addForEvent records a read outside a round, which has ended at last. It counts only for appends that follow that
// event, because another view of the stream may have cached a state from before a restore.
func (s *sightings) addForEvent(stream string, last Watermark, seen Sighting) {
	if last.ID != uuid.Nil {
		s.add(subject{stream, last.ID}, seen)
	}
}

func (s *sightings) add(of subject, seen Sighting) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if seen.at.Sub(s.recentSince) >= confirmedFor {
		s.older = s.recent
		s.recent = make(map[subject]Sighting, len(s.older))
		s.recentSince = time.Now()
	}
	s.recent[of] = seen
}

func (s *sightings) latest(of subject) Sighting {
	s.mu.Lock()
	defer s.mu.Unlock()

	if found, isRecent := s.recent[of]; isRecent {
		return found
	}
	return s.older[of]
}

// wasSighted reports whether a recent sighting counts for an append that follows an event.
func (s *Streams) wasSighted(stream string, event uuid.UUID) bool {
	return s.IsRecent(s.sightings.latest(subject{stream: stream})) ||
		s.IsRecent(s.sightings.latest(subject{stream, event}))
}

// mustCheck reports whether events may follow base only once a read has shown that event.
func (s *Streams) mustCheck(stream string, base Watermark) bool {
	if base.ID == uuid.Nil { // the decision rests on no event
		return false
	}

	evidence := s.Recall(base)
	if evidence == Remembered && s.wasSighted(stream, base.ID) {
		evidence = Confirmed
	}
	return Judge(Candidate{Event: evidence}, ToAppend) != Usable
}
