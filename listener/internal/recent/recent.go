// Package recent remembers the last events that a runner has handled or given up on in this process. With them, WaitFor
// has an answer although the server has removed an event, its link, or the record of its failure.
//
// Before each subscription, the entries of the events that it will deliver again are forgotten. No entry keeps a page
// of events in memory.
package recent

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
)

// limit is how many events are remembered. Each takes 72 bytes.
const limit = 4096

// Events is a ring buffer of the most recent events. It is safe for concurrent use.
type Events struct {
	stream string // the stream that the listener follows

	mu     sync.Mutex
	ring   []entry // a ring buffer of at most limit entries
	oldest int     // the index of the oldest entry
}

// New takes the name of the followed stream.
func New(stream string) *Events { return &Events{stream: stream} }

// Event is what is remembered of an event.
type Event struct {
	Position  eventstore.Checkpoint // the event's position in the followed stream
	Created   time.Time
	IsGivenUp bool
}

// entry is one remembered event. It stores a hash of the stream's name, because the name itself points into the buffer
// for a whole page of events. Keeping the name would keep that buffer from being garbage collected.
type entry struct {
	position  eventstore.Checkpoint // the event's position in the followed stream
	stream    uint64                // the hash of the stream's name; 0 for a link that was not resolved
	number    int64
	created   int64 // in Unix nanoseconds
	givenUpAt int64 // when the listener gave up on the event, in Unix nanoseconds; 0 if it was handled
}

var streamSeed = maphash.MakeSeed()

func hashOf(stream string) uint64 { return maphash.String(streamSeed, stream) | 1 }

// Add remembers events that the checkpoint has passed.
func (r *Events) Add(events []eventstore.ResolvedEvent, areGivenUp bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for i := range events {
		next := newEntry(&events[i])
		if areGivenUp {
			next.givenUpAt = time.Now().UnixNano()
		}
		if len(r.ring) < limit {
			r.ring = append(r.ring, next)
			continue
		}
		r.ring[r.oldest] = next
		r.oldest = (r.oldest + 1) % limit
	}
}

func newEntry(e *eventstore.ResolvedEvent) entry {
	named := e.Event
	if e.All {
		named = e.Original()
	}
	if named == nil {
		return entry{position: eventinfo.CheckpointAt(e), created: e.Link.Created.UnixNano()}
	}
	return entry{
		position: eventinfo.CheckpointAt(e),
		stream:   hashOf(named.Stream),
		number:   named.Number,
		created:  named.Created.UnixNano(),
	}
}

// ForgetFrom forgets the events that a subscription from this checkpoint delivers. The read model may be rebuilt, or
// the server may have other events at their positions.
func (r *Events) ForgetFrom(at eventstore.Checkpoint) {
	r.mu.Lock()
	defer r.mu.Unlock()
	inOrder := slices.Concat(r.ring[r.oldest:], r.ring[:r.oldest])
	r.ring = slices.DeleteFunc(inOrder, func(e entry) bool { return !ordering.After(at, e.position) })
	r.oldest = 0
}

// RecordReplayed records that ReplayFailed has successfully handled an event. The two names differ for a link.
func (r *Events) RecordReplayed(received, target eventinfo.Name) {
	r.mu.Lock()
	defer r.mu.Unlock()

	e := r.newest(r.matcher(received, time.Time{}))
	if e == nil {
		return
	}
	// Guard against having found the wrong event. The listener's stream may consist of links to other events, and a
	// move to a new server can renumber those links. So check that the link points to the event that was replayed.
	hasThisTarget := e.stream == hashOf(target.Stream) && e.number == target.Number
	wasUnresolved := e.stream == 0
	if received.Stream != r.stream || hasThisTarget || wasUnresolved {
		e.givenUpAt = 0 // the replay succeeded, so the event no longer counts as failed
	}
}

// Lookup returns what is remembered of an event. created is zero if it is not known.
func (r *Events) Lookup(name eventinfo.Name, created time.Time) (_ Event, isKnown bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	e := r.newest(r.matcher(name, created))
	if e == nil {
		return Event{}, false
	}
	return Event{Position: e.position, Created: time.Unix(0, e.created), IsGivenUp: e.givenUpAt != 0}, true
}

// LookupGivenUp returns the number of an event that the listener has given up on, if that is the named event, or an
// earlier one of its stream since the named one was created.
func (r *Events) LookupGivenUp(name eventinfo.Name, created time.Time) (number int64, isFound bool) {
	stream, isEvent := hashOf(name.Stream), r.matcher(name, created)
	mayBeSameWrite := func(e *entry) bool {
		return e.stream == stream && e.number < name.Number && !created.IsZero() && e.givenUpAt >= created.UnixNano()
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	found := r.newest(func(e *entry) bool {
		if e.givenUpAt == 0 {
			return false
		}
		return isEvent(e) || mayBeSameWrite(e)
	})
	switch {
	case found == nil:
		return 0, false
	case isEvent(found):
		return name.Number, true
	}
	return found.number, true
}

// newest returns the newest event that matches, or nil. r.mu must be locked.
func (r *Events) newest(matches func(*entry) bool) *entry {
	for _, part := range [][]entry{r.ring[:r.oldest], r.ring[r.oldest:]} {
		for i := range slices.Backward(part) {
			if matches(&part[i]) {
				return &part[i]
			}
		}
	}
	return nil
}

// matcher returns a predicate that recognizes an event in the ring buffer, given its stream and number.
func (r *Events) matcher(name eventinfo.Name, created time.Time) func(*entry) bool {
	// An event can have two names: its number in the listener's stream, and its number in the stream to which it was
	// first written. This branch handles the first kind, and the rest of the function the second.
	if name.Stream == r.stream {
		position := eventstore.At(name.Number)
		return func(e *entry) bool { return e.position == position }
	}

	stream := hashOf(name.Stream)
	return func(e *entry) bool {
		// A server that has lost data can reuse an event number, so compare the creation time too, if it is known.
		hasTime := created.IsZero() || e.created == created.UnixNano()
		return e.stream == stream && e.number == name.Number && hasTime
	}
}
