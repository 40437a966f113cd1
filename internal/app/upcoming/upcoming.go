// Package upcoming shows a handler of single events which events have arrived after its own, so that package typed can
// read their keys together.
package upcoming

import (
	"context"
	"iter"
	"slices"
	"sync"

	"github.com/goeventstore/eventstore"
)

// Events are the events that wait for a handler. They are safe for concurrent use, because a handler can pass its
// context to other goroutines, and these can outlast its call. The zero value has no events.
type Events struct {
	mu    sync.Mutex
	batch []eventstore.ResolvedEvent // from the event that was last known to be in the handler
	later []eventstore.ResolvedEvent
	notes map[any]any
}

// Show sets the events that the handler gets next, and later ones that it may get. Do not change either before Hide.
func (u *Events) Show(batch, later []eventstore.ResolvedEvent) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.batch = batch
	u.later = later
}

// Hide removes the events, and returns when no loop over them is running.
func (u *Events) Hide() { u.Show(nil, nil) }

// After yields the events after e, or all if e is not in the batch. They are valid only during the loop.
func (u *Events) After(e *eventstore.Event) iter.Seq[*eventstore.Event] {
	isE := func(other eventstore.ResolvedEvent) bool {
		return other.Event != nil && other.Event.ID == e.ID && other.Event.Stream == e.Stream
	}

	return func(yield func(*eventstore.Event) bool) {
		u.mu.Lock()
		defer u.mu.Unlock()

		at := slices.IndexFunc(u.batch, isE)
		rest := u.batch[at+1:]
		u.batch = u.batch[max(at, 0):] // so that the searches of one batch take linear time in all

		for _, events := range [][]eventstore.ResolvedEvent{rest, u.later} {
			for i := range events {
				if events[i].Event != nil && !yield(events[i].Event) {
					return
				}
			}
		}
	}
}

// maxNotes bounds the memory for a handler that uses a new owner in each call.
const maxNotes = 64

// NoteOf returns the value that an owner keeps from one call of the handler to the next. It is zero at first, and again
// after more than 64 owners have asked for one.
func (u *Events) NoteOf[T any](owner any) *T {
	u.mu.Lock()
	defer u.mu.Unlock()

	if note, exists := u.notes[owner]; exists {
		return note.(*T)
	}
	if u.notes == nil || len(u.notes) == maxNotes {
		u.notes = make(map[any]any)
	}

	note := new(T)
	u.notes[owner] = note
	return note
}

type eventsKey struct{}

// With returns a context that carries the events.
func With(ctx context.Context, u *Events) context.Context {
	return context.WithValue(ctx, eventsKey{}, u)
}

// Of returns the events of a context, or nil.
func Of(ctx context.Context) *Events {
	u, _ := ctx.Value(eventsKey{}).(*Events)
	return u
}
