package listener

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// Held describes the events that [RetryThenHold] has set aside. Do not modify it.
type Held struct {
	Keys   []HeldKey // oldest first
	Events int       // of all keys
}

// HeldKey is a key whose events wait because the handler fails for the first of them.
type HeldKey struct {
	Key    string    // a key of more than 200 bytes is shortened and given a checksum
	Event  string    // the first event, such as "3@order-7"
	Events int       // including the first
	Since  time.Time // when the first event was written
	Error  string    // of the first event as it is stored, from its first failure since the listener started
}

// String lists the keys with their errors.
func (h *Held) String() string {
	if h == nil {
		return "nothing"
	}
	var keys []string
	for _, k := range h.Keys {
		keys = append(keys, fmt.Sprintf("%q (%s from %s): %s", k.Key, count(k.Events, "event"), k.Event, k.Error))
	}
	return strings.Join(keys, "; ")
}

// heldEvent is an event that is held, or in a record also one that no longer is.
type heldEvent struct {
	At         eventstore.Checkpoint `json:"at"` // after the event, in the followed stream
	IsReleased bool                  `json:"released,omitzero"`
	Key        string                `json:"key,omitzero"`
	Name       string                `json:"name,omitzero"`   // of the event as the listener received it, such as "3@order-7"
	Target     string                `json:"target,omitzero"` // differs from Name for a link
	ID         uuid.UUID             `json:"id,omitzero"`     // of the event that Name names
	Created    time.Time             `json:"created,omitzero"`
	Attempts   int                   `json:"attempts,omitzero"` // 0 if it only waits for an earlier one
	Error      string                `json:"error,omitzero"`
}

func newHeldEvent(e *eventstore.ResolvedEvent, key string) heldEvent {
	o := e.Original()
	return heldEvent{ // the names are copies, and so keep no page of events in memory
		At: e.Checkpoint(), Key: strings.Clone(key), Name: eventName{o.Stream, o.Number}.String(), Target: targetOf(e).String(),
		ID: o.ID, Created: o.Created,
	}
}

// err returns ErrHeld for the first event of a key.
func (e *heldEvent) err() error {
	return fmt.Errorf("%w: key %q waits at %s: %s", ErrHeld, e.Key, e.Target, e.Error)
}

// heldSet is the held events at one time. It does not change once others can see it.
type heldSet struct {
	events  []*heldEvent   // in the order of the followed stream
	first   map[string]int // the index of the first event of each key
	summary *Held          // nil if there are no events

	record     eventstore.Checkpoint // at the record that lists these events; Start if there is none
	unrecorded []heldEvent           // changes that the record lacks
	partitions int                   // as the record says
	note       string                // with which a checkpoint names them; see held_log.go
}

var noneHeld = &heldSet{}

// with returns the set after some changes, without a record and a note.
func (s *heldSet) with(changes ...heldEvent) *heldSet {
	next := &heldSet{events: slices.Clone(s.events), first: make(map[string]int)}
	for _, change := range changes {
		i, isFound := next.find(change.At)
		switch {
		case isFound && change.IsReleased:
			next.events = slices.Delete(next.events, i, i+1)
		case isFound:
			next.events[i] = &change
		case !change.IsReleased:
			next.events = slices.Insert(next.events, i, &change)
		}
	}
	if len(next.events) == 0 {
		return next
	}
	next.summary = &Held{Events: len(next.events)}
	places := make(map[string]int) // in summary.Keys
	for i, e := range next.events {
		place, isKnown := places[e.Key]
		if !isKnown {
			place = len(places)
			places[e.Key], next.first[e.Key] = place, i
			next.summary.Keys = append(next.summary.Keys, HeldKey{Key: e.Key, Event: e.Target, Since: e.Created, Error: e.Error})
		}
		next.summary.Keys[place].Events++
	}
	return next
}

func (s *heldSet) find(at eventstore.Checkpoint) (index int, isFound bool) {
	return slices.BinarySearchFunc(s.events, at, func(e *heldEvent, at eventstore.Checkpoint) int {
		order, _ := e.At.Compare(at)
		return order
	})
}

// ofKey returns the first events of a held key, up to n.
func (s *heldSet) ofKey(key string, n int) (events []*heldEvent) {
	for _, e := range s.events[s.first[key]:] {
		if e.Key == key && len(events) < n {
			events = append(events, e)
		}
	}
	return events
}

func (s *heldSet) has(key string) bool {
	_, ok := s.first[key]
	return ok
}

// holdsUpTo returns ErrHeld if an event is held, or an earlier one of its stream.
func (s *heldSet) holdsUpTo(name eventName) error {
	for _, e := range s.events {
		for _, text := range []string{e.Name, e.Target} {
			held := parseEventName(text)
			if held.stream == name.stream && held.number <= name.number {
				return s.events[s.first[e.Key]].err()
			}
		}
	}
	return nil
}

// known returns the entry that the set has for an event, or else e. With Config.Parallel, a held event can be delivered again.
func (s *heldSet) known(e heldEvent) heldEvent { //nolint:gocritic // it returns its argument
	i, isFound := s.find(e.At)
	if isFound {
		return *s.events[i]
	}
	return e
}
