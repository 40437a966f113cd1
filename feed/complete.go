package feed

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/base/oneline"
	"github.com/goeventstore/eventstore/listener"
)

// A checkpoint also passes the events that a listener holds, skips or parks. This file keeps a switch from taking their
// documents out of the search results. An event that the live generation lacks too is no reason to wait.

// checkComplete returns an error if next has held, skipped or parked an event that live has not.
func (f *Feed) checkComplete(ctx context.Context, live, next *generation) error {
	nextStatus := next.Status()
	var lacking *lackingEvents // of live; read only if next lacks anything
	readLacking := func() (err error) {
		if lacking == nil {
			lacking, err = f.lackingIn(ctx, live)
		}
		return err
	}

	for _, key := range heldKeys(&nextStatus) {
		if err := readLacking(); err != nil {
			return err
		}
		if !lacking.hasAllOf(&key) {
			return fmt.Errorf("generation %d lacks documents that generation %d has: %w: key %q waits at %s: %s; "+
				"fix the cause, or exclude the event with Pick",
				next.number, live.number, listener.ErrHeld, key.Key, oneline.Name(key.Event), key.Error)
		}
	}

	for failure, err := range f.givenUp(ctx, next) {
		if err == nil {
			err = readLacking()
		}
		if err != nil {
			return err
		}
		if event := eventOf(&failure); !lacking.events[event] {
			return fmt.Errorf("generation %d lacks documents that generation %d has: %w: %s: %s; "+
				"fix the cause and change Config.Generation, or truncate the stream %q to switch without them",
				next.number, live.number, listener.ErrGivenUp, oneline.Name(event), failure.Error, failure.Event.Link.Stream)
		}
	}
	return nil
}

// lackingEvents holds the events that a generation has passed without writing their documents.
type lackingEvents struct {
	events map[string]bool // the skipped and parked events, and the first held event of each key, such as "3@order-7"
	held   map[string]listener.HeldKey
}

func (f *Feed) lackingIn(ctx context.Context, g *generation) (*lackingEvents, error) {
	lacking := &lackingEvents{events: make(map[string]bool), held: make(map[string]listener.HeldKey)}
	for _, key := range heldKeys(new(g.Status())) {
		lacking.held[key.Key] = key
		lacking.events[key.Event] = true
	}

	for failure, err := range f.givenUp(ctx, g) {
		if err != nil {
			return nil, err
		}
		lacking.events[eventOf(&failure)] = true
	}
	return lacking, nil
}

// hasAllOf reports whether the events that another generation holds for a key are all lacking here too.
func (l *lackingEvents) hasAllOf(other *listener.HeldKey) bool {
	own, isHeld := l.held[other.Key]
	if !isHeld {
		return other.Events == 1 && l.events[other.Event]
	}
	// Both hold all events of the key from some event on, so the one with more events has begun earlier.
	return other.Event == own.Event || other.Events < own.Events
}

func heldKeys(s *listener.Status) []listener.HeldKey {
	if s.Held == nil {
		return nil
	}
	return s.Held.Keys
}

// givenUp yields the records of the events that a generation has skipped or parked under the present policy.
func (f *Feed) givenUp(ctx context.Context, g *generation) iter.Seq2[listener.Failure, error] {
	return func(yield func(listener.Failure, error) bool) {
		stream := checkpoints.FailureStream(g.Listener)
		if stream == "" {
			return
		}

		opts := []eventstore.ReadOption{f.callOptions()}
		hasWrittenRecords := g.Status().GivenUp > 0
		if hasWrittenRecords {
			opts = append(opts, eventstore.RequireLeader(true)) // a follower may not have the newest record
		}

		for failure, err := range listener.Failures(ctx, f.client, stream, opts...) {
			isUnreadable := errors.Is(err, eventstore.ErrAccessDenied) || errors.Is(err, eventstore.ErrStreamDeleted)
			switch {
			case isUnreadable && !hasWrittenRecords: // a feed in which nothing fails needs no permission for the stream
				return
			case err != nil:
				yield(failure, fmt.Errorf("read the failures of generation %d: %w", g.number, err))
				return
			case failure.Held > 0: // the held keys come last, and Status has them too
				return
			case failure.Listener == g.Name() && !yield(failure, nil):
				return
			}
		}
	}
}

// eventOf returns the name of a failed event in the form of [listener.HeldKey.Event], which its record has as its data.
func eventOf(f *listener.Failure) string { return string(f.Event.Link.Data) }
