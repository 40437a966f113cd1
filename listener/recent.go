package listener

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// maxRecent is how many events a listener remembers. Each takes 72 bytes.
const maxRecent = 4096

// recent has the last events that the listener has handled or given up on in this process. With it, WaitFor has an
// answer although the server has removed an event, its link, or the record of its failure.
type recent struct {
	stream string // that the listener follows

	mu     sync.Mutex
	events []recentEvent // a ring, once it has maxRecent events
	oldest int           // the index of the oldest event
}

// recentEvent has a hash of the stream, because the name shares its memory with a whole page of events.
type recentEvent struct {
	place     eventstore.Checkpoint // in the followed stream
	stream    uint64                // 0 for a link that was not resolved
	number    int64
	created   int64 // in Unix nanoseconds
	givenUpAt int64 // in Unix nanoseconds; 0 if the event was handled
}

var streamSeed = maphash.MakeSeed()

func hashOf(stream string) uint64 { return maphash.String(streamSeed, stream) | 1 }

// add remembers the events of a step that has succeeded.
func (r *recent) add(s *step) {
	events := s.events
	// A transaction can end before the last event, and leaves out the first ones if another process has handled them.
	for len(events) > 0 && ordering.After(events[len(events)-1].Checkpoint(), s.result.point.Checkpoint) {
		events = events[:len(events)-1]
	}
	events = events[max(0, len(events)-s.result.handled-s.result.givenUp):]
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range events {
		e := &events[i]
		next, named := recentEvent{place: placeOf(e)}, e.Event
		if e.All {
			named = e.Original()
		}
		if named != nil {
			next.stream, next.number, next.created = hashOf(named.Stream), named.Number, named.Created.UnixNano()
		} else {
			next.created = e.Link.Created.UnixNano()
		}
		if s.result.givenUp > 0 {
			next.givenUpAt = time.Now().UnixNano()
		}
		if len(r.events) < maxRecent {
			r.events = append(r.events, next)
		} else {
			r.events[r.oldest], r.oldest = next, (r.oldest+1)%maxRecent
		}
	}
}

// forgetFrom forgets the events that a subscription from this checkpoint delivers. The read model may be rebuilt, or the
// server may have other events in their places.
func (r *recent) forgetFrom(at eventstore.Checkpoint) {
	r.mu.Lock()
	defer r.mu.Unlock()
	inOrder := slices.Concat(r.events[r.oldest:], r.events[:r.oldest])
	r.events, r.oldest = slices.DeleteFunc(inOrder, func(e recentEvent) bool { return !ordering.After(at, e.place) }), 0
}

// newest returns the newest event that matches, or nil. r.mu must be locked.
func (r *recent) newest(matches func(*recentEvent) bool) *recentEvent {
	for _, part := range [][]recentEvent{r.events[:r.oldest], r.events[r.oldest:]} {
		for i := range slices.Backward(part) {
			if matches(&part[i]) {
				return &part[i]
			}
		}
	}
	return nil
}

// isNamed returns a function that recognizes an event. created is zero if it is not known.
func (r *recent) isNamed(name eventName, created time.Time) func(*recentEvent) bool {
	if name.stream == r.stream { // the event can be a link
		place := eventstore.At(name.number)
		return func(e *recentEvent) bool { return e.place == place }
	}
	stream := hashOf(name.stream)
	return func(e *recentEvent) bool {
		return e.stream == stream && e.number == name.number && (created.IsZero() || e.created == created.UnixNano())
	}
}

// recall returns what the listener remembers of the event of a waiter.
func (r *recent) recall(w *waiter) (e recentEvent, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	found := r.newest(r.isNamed(w.event, w.created))
	if found != nil {
		return *found, true
	}
	return e, false
}

// recallGivenUp returns the number of an event that the listener has given up on, if that is the event of the waiter, or
// an earlier one of its stream since the write.
func (r *recent) recallGivenUp(w *waiter) (number int64, ok bool) {
	stream, isEvent := hashOf(w.event.stream), r.isNamed(w.event, w.created)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.newest(func(e *recentEvent) bool {
		switch {
		case e.givenUpAt == 0:
		case isEvent(e):
			number, ok = w.event.number, true
		case e.stream == stream && e.number < w.event.number && !w.created.IsZero() && e.givenUpAt >= w.created.UnixNano():
			number, ok = e.number, true
		}
		return ok
	})
	return number, ok
}

// noteReplayed notes that ReplayFailed has passed an event to the handler with success.
func (r *recent) noteReplayed(f *Failure) {
	if f.Event.Event == nil {
		return // the handler has only got the record
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.newest(r.isNamed(eventName{f.Stream, f.Number}, time.Time{}))
	if e != nil {
		e.givenUpAt = 0
	}
}
