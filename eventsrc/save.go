package eventsrc

import (
	"context"
	"fmt"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/base/erasure"
	"github.com/goeventstore/eventstore/typed"
)

// Result is the outcome of [Stream.Save].
type Result struct {
	// Sequence is the number of the last event in the stream, or -1 for a stream without events.
	Sequence int64
	// Retries is the number of retries that were caused by conflicts with other writers.
	Retries int
	// Repeated reports that an earlier call with the same [RequestID] stored the events, so this one stored nothing.
	// Sequence is then the number of the last of those events.
	Repeated bool
}

// Operation is one part of a [Stream.Save] call: new events and the condition for storing them. Create one with
// [Stream.Insert], [Stream.IfSequence], [View.If] or [View.Decide].
type Operation[E any] struct {
	// decide returns the new events. If the condition is not met, it adds the reason to the attempt.
	decide      func(ctx context.Context, a *attempt[E]) ([]E, error)
	isBlind     bool // decide needs nothing of the stream
	makesEvents bool // a function of the program makes the events from a state
	options     []WriteOption
	ids         []string // of RequestID
}

// WriteOption modifies new events before they are stored. See [With], [CausedBy] and [RequestID].
type WriteOption func(typed.NewEvents) typed.NewEvents

// With adds a value to the metadata of the new events. See [typed.NewEvents.With].
func With(key string, value any) WriteOption {
	return func(events typed.NewEvents) typed.NewEvents { return events.With(key, value) }
}

// CausedBy records in the metadata of the new events which event caused them. See [typed.NewEvents.CausedBy].
func CausedBy(cause eventstore.ResolvedEvent) WriteOption {
	return func(events typed.NewEvents) typed.NewEvents { return events.CausedBy(cause) }
}

// With returns a copy of the operation that applies opts to its events.
func (o Operation[E]) With(opts ...WriteOption) Operation[E] {
	for _, option := range opts {
		if id, ok := requestIDOf(option); ok {
			o.ids = append(slices.Clip(o.ids), id)
		} else {
			o.options = append(slices.Clip(o.options), option)
		}
	}
	return o
}

// Insert returns an operation that stores events unconditionally.
func (s *Stream[E]) Insert(events ...E) Operation[E] {
	return Operation[E]{isBlind: true, decide: func(context.Context, *attempt[E]) ([]E, error) { return events, nil }}
}

// IfSequence returns an operation that stores events only if the stream's last event has the given number, where -1
// means that the stream has no events. New events from earlier operations of the same Save count too. If the condition
// fails, the reason is a [*SequenceError].
func (s *Stream[E]) IfSequence(sequence int64, events ...E) Operation[E] {
	return Operation[E]{decide: func(ctx context.Context, a *attempt[E]) ([]E, error) {
		if sequence < -1 {
			return nil, fmt.Errorf("%w: the sequence must be at least -1, got %d", eventstore.ErrArgument, sequence)
		}
		earlier := int64(len(a.data) + a.rejected)
		if a.turn.Last() == engine.Unknown {
			if err := a.turn.Guess(ctx, sequence-earlier); err != nil {
				return nil, err
			}
		}
		if actual := a.turn.Last() + earlier; actual != sequence {
			a.reasons = append(a.reasons, &SequenceError{Expected: sequence, Actual: actual, New: int(earlier)})
		}
		return events, nil
	}}
}

// Save stores the events of all operations, in order, in one atomic append. If any condition fails, it stores nothing
// and returns a [*RejectedError], along with a Result whose Sequence is set.
//
// If another writer appends first, Save checks the conditions again and retries, up to the limit set by [WithBackoff].
//
// If [eventstore.MaybeApplied] is true for the error, the events may have been stored.
func (s *Stream[E]) Save(ctx context.Context, key string, operations ...Operation[E]) (Result, error) {
	a, err := s.save(ctx, key, operations)
	if err == nil && len(a.reasons) > 0 {
		err = &RejectedError{Stream: a.request.Stream, Sequence: a.result.Sequence, Reasons: a.reasons}
	}
	return a.result, err
}

// round is what the calls that share an append pass on.
type round[E any] struct {
	events []typed.Event[E] // the new ones, as a reader gets them
	expiry *erasure.Expiry  // of these events
	views  []usedView[E]    // whose states the operations have seen
}

// usedView is a view with its entry for the stream of a round.
type usedView[E any] interface {
	// with returns a copy that has all events of the round.
	with(events []typed.Event[E], expiry *erasure.Expiry) usedView[E]
	// changesInPlace reports whether the entry must not be passed on to another caller.
	changesInPlace() bool
	// commit keeps the entry in memory, and reports whether it is time for saveSnapshot.
	commit() (isDue bool)
	saveSnapshot(ctx context.Context)
}

// commit is called when the events of a round are stored. The snapshots are stored before the next round, which would find
// the same ones due.
func commit[E any](_ string, r round[E]) func(context.Context) {
	var due []usedView[E]
	for _, v := range r.views {
		if v.commit() {
			due = append(due, v)
		}
	}
	if len(due) == 0 {
		return nil
	}
	return func(ctx context.Context) {
		for _, v := range due {
			v.saveSnapshot(ctx)
		}
	}
}

// attempt is a call of Save, with what its operations have decided last.
type attempt[E any] struct {
	stream     *Stream[E]
	key        string
	operations []Operation[E]
	request    engine.Request[round[E]]
	result     Result

	turn     *engine.Turn[round[E]]
	read     *erasure.Trace  // the encryption keys behind the states that were read; nil without Registry.Personal
	round[E]                 // with the new events of the operations until now
	data     typed.NewEvents // only these events
	reasons  []error         // why they cannot be stored
	rejected int             // the number of events whose condition was not met. IfSequence counts them
	earlier  *engine.Earlier // the events of the RequestID are stored already
}

// save returns when the events are stored, or when it is sure that they cannot be. Then attempt.reasons says why.
func (s *Stream[E]) save(ctx context.Context, key string, operations []Operation[E]) (*attempt[E], error) {
	a := &attempt[E]{stream: s, key: key, operations: operations, result: Result{Sequence: -1}}
	a.request = engine.Request[round[E]]{Stream: s.name(key), Blind: true, Decide: a.decide}
	err := a.check()
	if err == nil {
		var done engine.Result
		done, err = s.engine.Do(ctx, a.request)
		if a.result.Retries = done.Retries; err == nil {
			a.result.Sequence = done.Last
			erasure.From(ctx).AddValue(a.read.Expiry())
		}
	}
	switch {
	case err != nil && len(a.reasons) > 0:
		return a, fmt.Errorf("store in %q: the condition was not met (%s), but the stream may have newer events: %w", a.request.Stream, a.reasons[0].Error(), err)
	case err != nil:
		return a, fmt.Errorf("store in %.200q: %w", a.request.Stream, err)
	case a.earlier != nil:
		a.result.Sequence, a.result.Repeated = a.earlier.Last, true
	}
	return a, nil
}

// check checks the arguments, and completes the request.
func (a *attempt[E]) check() (err error) {
	for _, o := range a.operations {
		if o.decide == nil {
			return fmt.Errorf("%w: zero Operation: create it with Insert, IfSequence, If or Decide", eventstore.ErrArgument)
		}
		if a.request.ID, err = onlyID(a.request.ID, o.ids); err != nil {
			return err
		}
		if len(o.ids) > 0 {
			a.stream.usesIDs.Store(true)
		}
		a.request.Blind = a.request.Blind && o.isBlind && len(o.ids) == 0
	}
	return checkKey(a.key)
}

// onlyID returns the RequestID of a call that has id, which may be empty, and further ones.
func onlyID(id string, further []string) (string, error) {
	for _, next := range further {
		if err := engine.CheckRequestID(next); err != nil {
			return "", err
		}
		if id != "" && id != next {
			return "", fmt.Errorf("%w: a call can have only one RequestID, got %q and %q", eventstore.ErrArgument, id, next)
		}
		id = next
	}
	return id, nil
}

// decide lets all operations add their events. It returns none if a condition is not met.
func (a *attempt[E]) decide(caller context.Context, t *engine.Turn[round[E]]) (_ []eventstore.EventData, err error) {
	ctx, read := engine.Attempt(caller, a.stream.events)
	a.read = read
	a.turn, a.round = t, round[E]{t.State.events, t.State.expiry, slices.Clone(t.State.views)}
	a.data, a.reasons, a.rejected, a.earlier = nil, nil, 0, nil
	defer func() {
		if err == nil && slices.ContainsFunc(a.views, usedView[E].changesInPlace) {
			err = t.KeepState()
		}
		if err != nil {
			a.reasons, err = nil, engine.AgainIfErased(read, err)
		}
	}()
	if earlier, isRepeated, err := t.Repeated(ctx); isRepeated || err != nil {
		a.earlier = &earlier
		return nil, err
	}
	for _, o := range a.operations {
		reasons := len(a.reasons)
		events, err := o.decide(ctx, a)
		switch {
		case err != nil || len(events) == 0:
		case len(a.reasons) > reasons: // the next operations must not see events that cannot be stored
			a.rejected += len(events)
		case o.makesEvents:
			err = a.add(ctx, events, o.options, nil)
		default: // another attempt has the same events, so it does not help if they are a copy of erased data
			err = a.add(caller, events, o.options, read)
		}
		if err != nil {
			return nil, err
		}
	}
	if len(a.reasons) > 0 {
		return nil, nil
	}
	return a.finish(), nil
}

// finish passes the state after the new events on to the turn, and returns these events.
func (a *attempt[E]) finish() []eventstore.EventData {
	for i, v := range a.views {
		a.views[i] = v.with(a.numbered(), a.expiry)
	}
	a.turn.State = round[E]{a.numbered(), a.expiry, a.views}
	return a.data
}

// add encodes new events. It checks the keys of ctx before that, and those of unchecked afterwards. unchecked may be nil.
func (a *attempt[E]) add(ctx context.Context, events []E, options []WriteOption, unchecked *erasure.Trace) error {
	encoded, err := engine.Encode(ctx, &a.stream.engine, &a.request, a.stream.events, events, options)
	if err == nil {
		err = unchecked.CheckEncoded(ctx, encoded.Expiry)
	}
	if err != nil {
		return err
	}
	a.events = engine.Add(a.turn, a.events, &encoded, a.turn.Last()+int64(len(a.data)))
	a.data, a.expiry = append(a.data, encoded.Data...), a.expiry.And(encoded.Expiry)
	return nil
}

// numbered returns the events of the round. Those that were added while the last event of the stream was unknown get their
// numbers now.
func (a *attempt[E]) numbered() []typed.Event[E] {
	own := a.events[len(a.events)-len(a.data):]
	if first := a.turn.Last() + 1; len(own) > 0 && own[0].Event.Number != first {
		for i := range own {
			own[i].Event.Number = first + int64(i)
		}
	}
	return a.events
}
