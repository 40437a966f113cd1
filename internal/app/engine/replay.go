package engine

import (
	"context"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/erasure"
	"github.com/goeventstore/eventstore/internal/app/eventtime"
	"github.com/goeventstore/eventstore/typed"
)

// This file applies events to states.

// Replay says which events of a stream are applied to a state, and what else happens on the way.
type Replay[S State] struct {
	Span
	// Visit is optional. It is called after each event that was applied, and its error ends the replay. The state is
	// valid only during the call.
	Visit func(state S, e typed.Event[any]) error

	halftime halftime // when to save a snapshot on the way
	spacing  int64    // if not 0, the state after each such number of events is added to kept
	kept     []S
}

// Origin says where an event comes from.
type Origin struct {
	Registry *typed.Registry[any] // has the context of the call, which a key store may need
	IsNew    bool                 // the event is not stored yet
}

// DecodeAgain returns a function that decodes an event once more, as package guard needs it.
func (o Origin) DecodeAgain(e eventstore.ResolvedEvent) func() (any, error) {
	return func() (any, error) {
		again, err := o.Registry.Decode(e)
		return again.Value, err
	}
}

// Advance reads the events after a state, and returns the state with them. If a page cannot be read, it returns the
// state that it has reached along with the error.
func (l *Loader[S]) Advance(ctx context.Context, key string, from S, r *Replay[S]) (none S, _ error) {
	a := advance[S]{Loader: l, replay: r, key: key, state: from}
	a.registry, a.trace = Traced(ctx, l.Events)
	a.trace.AddValue(from.entry().Expiry)

	var stopped error
	start := from.entry().Watermark
	end, err := l.Streams.Read(ctx, l.Model.Stream(key), start, r.Span, func(events []eventstore.ResolvedEvent) error {
		if a.state == from {
			a.state = l.Model.Copy(from)
		}
		stopped = a.addPage(ctx, events)
		return stopped
	})

	// A read does not always fail if the newest events are deleted. It then reports their number without an ID.
	endsWithGap := end.Last > start.Last && end.ID == uuid.Nil
	if IsDeletion(err) || endsWithGap {
		l.Model.Invalidate(key)
	}

	switch {
	case stopped != nil || IsDeletion(err):
		return none, err
	case r.Tail > 0 && a.endsUndecoded: // the last event was to hold the whole state, so the older ones are needed too
		r.Tail = 0
		return l.Advance(ctx, key, from, r)
	case a.state.entry().Watermark != end:
		a.state = l.Model.Copy(a.state)
		a.state.entry().Watermark = end
	}
	return a.state, err
}

// advance is one call of Loader.Advance.
type advance[S State] struct {
	*Loader[S]
	replay   *Replay[S]
	key      string
	registry *typed.Registry[any]
	trace    *erasure.Trace

	state         S
	endsUndecoded bool // the registry has left out the last event
}

// addPage decodes a page of events, and applies them to the state.
func (a *advance[S]) addPage(ctx context.Context, page []eventstore.ResolvedEvent) error {
	registry := a.registry
	if a.Streams.isServer() { // only then is it known that no other reader has the page
		registry = eventtime.InPlace(registry).(*typed.Registry[any])
	}

	rest := page
	for e, err := range typed.EventsOfPage(registry, page) {
		if err != nil {
			return err
		}

		rest = a.passUndecoded(rest, e.Original().Number)[1:]
		if err := a.add(ctx, e); err != nil {
			return err
		}
	}

	a.passUndecoded(rest, End)
	return nil
}

// passUndecoded includes the events before a number, which the registry has left out, and returns the others.
func (a *advance[S]) passUndecoded(events []eventstore.ResolvedEvent, before int64) []eventstore.ResolvedEvent {
	// A state that was built from personal data must expire, because that data can be erased.
	en := a.state.entry()
	en.Expiry = en.Expiry.And(a.trace.Expiry())

	for ; len(events) > 0 && events[0].Original().Number < before; events = events[1:] {
		e := events[0].Original()
		a.Model.Include(a.state, e, TimeOf(e))
		en.IsPartial = true
		a.endsUndecoded = true
	}
	return events
}

// add applies one event, and then does what the replay asks for on its way.
func (a *advance[S]) add(ctx context.Context, e typed.Event[any]) error {
	en, r := a.state.entry(), a.replay
	a.Model.Include(a.state, e.Original(), e.Original().Created)
	en.IsPartial = en.IsPartial || e.Err != nil
	a.endsUndecoded = false
	if err := a.Model.Apply(a.state, a.key, e, Origin{Registry: a.registry}); err != nil {
		return err
	}

	if r.Visit != nil {
		if err := r.Visit(a.state, e); err != nil {
			return err
		}
	}
	if r.halftime.isSet() && a.Model.IsSnapshotDue(a.state) && r.halftime.take(ctx) {
		a.Model.SaveHalfway(ctx, a.key, a.state)
	}
	if r.spacing > 0 && (en.Last+1)%r.spacing == 0 {
		r.kept = append(r.kept, a.state)
		a.state = a.Model.Copy(a.state)
	}
	return nil
}

// AddNew returns a state with events that are about to be appended. expiry is that of their personal data.
func (l *Loader[S]) AddNew(ctx context.Context, key string, from S, events []typed.Event[any], expiry *erasure.Expiry) (none S, _ error) {
	ctx, _ = Attempt(ctx, l.Events) // the caller does not read these events, so its own trace must not get their keys
	origin := Origin{Registry: l.Events.WithContext(ctx), IsNew: true}

	next := l.Model.Copy(from)
	en := next.entry()
	en.Expiry = en.Expiry.And(expiry)

	for _, e := range events {
		_, hasTime := eventtime.In(e.Event.Metadata)
		en.IsProvisional = en.IsProvisional || !hasTime
		l.Model.Include(next, e.Event, e.Event.Created)
		if err := l.Model.Apply(next, key, e, origin); err != nil {
			return none, err
		}
	}
	return next, nil
}
