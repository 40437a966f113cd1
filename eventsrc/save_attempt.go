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

// operation is the non-generic form of Operation: some events to append, and the precondition for storing them.
type operation struct {
	// decide is declared as any to keep users' builds fast. Its real type refers to generic types, which Go would
	// compile again in every package that uses this struct; see docs/maintainers/aggregates.md.
	decide      any  // a decideFunc, which returns the events to append
	isBlind     bool // the events do not depend on what the stream contains
	makesEvents bool // an application function computes the events from the current state
	options     []WriteOption
	ids         []string // the idempotency keys that were found among the options
	isOnce      bool
}

func (o operation) needsState() bool { return !o.isBlind }

// decideFunc returns the events that an operation wants to append. If the operation's condition is not met, it also
// adds the reason to a.reasons.
type decideFunc = func(ctx context.Context, a *attempt) ([]any, error)

func (o operation) With(opts ...WriteOption) operation {
	for _, option := range opts {
		if id, ok := requestIDOf(option); ok {
			o.ids = append(slices.Clip(o.ids), id)
			o.isOnce = o.isOnce || isOnce(option)
		} else {
			o.options = append(slices.Clip(o.options), option)
		}
	}
	return o
}

// insert returns an operation that appends events unconditionally.
func insert(events func() []any) operation {
	// The application can create an operation, change its slice of events, and only then run it. So get the events when
	// the operation runs, in order to store the slice's final contents.
	return operation{isBlind: true, decide: func(context.Context, *attempt) ([]any, error) { return events(), nil }}
}

// ifSequence returns an operation that appends events only if the stream's last event has the given number.
func ifSequence(sequence int64, events func() []any) operation {
	return operation{decide: func(ctx context.Context, a *attempt) ([]any, error) {
		if sequence < -1 {
			return nil, fmt.Errorf("%w: the sequence must be at least -1, got %d", eventstore.ErrArgument, sequence)
		}

		// One write can combine several operations. The caller chose the expected number on the assumption that all
		// earlier operations succeed, so count their events too.
		earlier := int64(len(a.data) + a.rejected)
		if a.turn.Last() == engine.Unknown {
			if err := a.turn.Guess(ctx, sequence-earlier); err != nil {
				return nil, err
			}
		}

		if actual := a.turn.Last() + earlier; actual != sequence {
			a.reasons = append(a.reasons, &SequenceError{Expected: sequence, Actual: actual, New: int(earlier)})
		}
		return events(), nil
	}}
}

func (s *streamCore) Save(ctx context.Context, key string, operations ...operation) (Result, error) {
	a, err := s.save(ctx, key, operations)
	if err == nil && len(a.reasons) > 0 {
		err = &RejectedError{Stream: a.request.Stream, Sequence: a.result.Sequence, Reasons: a.reasons}
	}
	return a.result, err
}

// round is the state of a batch of concurrent calls that share one append. Each call adds to it and passes it on.
type round struct {
	events []typed.Event[any] // the events to append, decoded as a reader would see them
	expiry *erasure.Expiry    // how long the personal data in these events may be used
	views  []*viewUse         // the cached states that the calls have read, to be updated after the append
}

// commit brings the cached states up to date after a batch of events was stored.
func commit(_ string, r round) func(context.Context) {
	var due []*viewUse
	for _, v := range r.views {
		if v.commit() {
			due = append(due, v)
		}
	}
	if len(due) == 0 {
		return nil
	}
	// Return the slow work of saving snapshots as a function, which must finish before the next write to this stream
	// starts. Otherwise that write would find the same snapshots still due, and save them again.
	return func(ctx context.Context) {
		for _, v := range due {
			v.saveSnapshot(ctx)
		}
	}
}

// attempt holds the arguments of one Save call, and the outcome of the latest run of its operations.
type attempt struct {
	stream     *streamCore
	key        string
	operations []operation
	request    engine.Request[round]
	result     Result

	turn     *engine.Turn[round]
	keysRead *erasure.Trace // the encryption keys of the personal data that was read; nil without encryption
	// Concurrent Save calls on one stream are batched into a single append. round holds that batch so far.
	round
	data     typed.NewEvents // only this call's events, encoded
	reasons  []error         // the errors of the conditions that were not met
	rejected int             // counts the events that were left out because their condition was not met
	earlier  *engine.Earlier // set if an earlier call with the same request ID has stored the events
}

// save runs the operations and appends their events, retrying after conflicts. If an operation's precondition does not
// hold, save stores nothing and reports that in the returned attempt's reasons field, not as an error.
func (s *streamCore) save(ctx context.Context, key string, operations []operation) (*attempt, error) {
	a := &attempt{stream: s, key: key, operations: operations, result: Result{Sequence: -1}}
	a.request = engine.Request[round]{Stream: s.name(key), Blind: true, Decide: a.decide}

	err := a.check()
	if err == nil && a.request.Once {
		a.earlier, err = s.engine.AllRequests.Search(ctx, s.engine.Streams, a.request.Stream, a.request.ID)
		if engine.IsDeletion(err) {
			s.invalidate(key)
		}
	}

	if err == nil && a.earlier == nil {
		var done engine.Result
		done, err = s.engine.Do(ctx, a.request)
		a.result.Retries = done.Retries
		if err == nil {
			a.result.Sequence = done.Last
			erasure.From(ctx).AddValue(a.keysRead.Expiry())
		}
	}

	switch {
	// A precondition was not met, but perhaps only because our cached state was stale. An error kept us from finding
	// out, so we cannot report a definite rejection.
	case err != nil && len(a.reasons) > 0:
		return a, fmt.Errorf("store in %q: the condition was not met (%s), but the stream may have newer events: %w",
			a.request.Stream, a.reasons[0].Error(), err)
	case err != nil:
		return a, fmt.Errorf("store in %.200q: %w", a.request.Stream, err)
	case a.earlier != nil:
		a.result.Sequence = a.earlier.Last
		a.result.Repeated = true
	}
	return a, nil
}

// check validates the arguments of the call, and fills in the request's ID and flags from its operations.
func (a *attempt) check() (err error) {
	for _, o := range a.operations {
		if o.decide == nil {
			return fmt.Errorf("%w: zero Operation: create it with Insert, IfSequence, If or Decide", eventstore.ErrArgument)
		}

		a.request.ID, err = onlyID(a.request.ID, o)
		if err != nil {
			return err
		}
		// A write that is retried with the same RequestID must return its original result, even after later writes.
		// This flag makes us cache past versions of a stream's state too, from which we can recompute that result.
		if len(o.ids) > 0 && !o.isOnce {
			a.stream.usesIDs.Store(true)
		}

		a.request.Once = a.request.Once || o.isOnce
		a.request.Blind = a.request.Blind && o.isBlind && len(o.ids) == 0
	}
	return checkKey(a.key)
}

// onlyID returns the idempotency key of a write, given the key found so far and the write's next operation. It fails if
// the write has two different keys.
func onlyID(id string, o operation) (string, error) {
	what := "RequestID"
	if o.isOnce {
		what = "ID of Once"
	}
	for _, next := range o.ids {
		err := engine.CheckRequestID(what, next)
		if err != nil {
			return "", err
		}
		if id != "" && id != next {
			return "", fmt.Errorf("%w: a call can have only one %s, got %q and %q", eventstore.ErrArgument, what, id, next)
		}
		id = next
	}
	return id, nil
}

// decide returns the events that one Save call should append, or none if the precondition of any operation fails.
func (a *attempt) decide(caller context.Context, t *engine.Turn[round]) (_ []eventstore.EventData, err error) {
	ctx, read := engine.Attempt(t.ShareReads(caller), a.stream.events)
	a.keysRead = read
	a.turn = t
	a.round = round{events: t.State.events, expiry: t.State.expiry, views: slices.Clone(t.State.views)}
	a.data = nil
	a.reasons = nil
	a.rejected = 0
	a.earlier = nil

	defer func() {
		if err == nil && slices.ContainsFunc(a.views, (*viewUse).changesInPlace) {
			err = t.KeepState()
		}
		if err != nil {
			a.reasons = nil
			err = engine.AgainIfErased(read, err)
		}
	}()

	if earlier, isRepeated, err := t.Repeated(ctx); isRepeated || err != nil {
		a.earlier = &earlier
		return nil, err
	}

	for _, o := range a.operations {
		reasons := len(a.reasons)
		events, err := o.decide.(decideFunc)(ctx, a)
		switch {
		case err != nil || len(events) == 0:
		// This operation's precondition has just failed. Leave its events out, so later operations do not see them.
		case len(a.reasons) > reasons:
			// Count the dropped events, or later operations that expect a certain event number would fail too.
			a.rejected += len(events)
		case o.makesEvents:
			// A callback computed these events from a state that may hold personal data. ctx tracks that data, so that
			// we can run the callback again if the data has been erased meanwhile.
			err = a.add(ctx, events, o.options, nil)
		default:
			// The application built these events in advance, so a retry could not remove erased personal data from
			// them. Encode them with the caller's context, because with ctx an erasure would cause that retry.
			err = a.add(caller, events, o.options, read)
		}
		if err != nil {
			return nil, err
		}
	}

	// The Once option recognizes a repeated call by an ID stored in its events. A call that looks at the state and then
	// stores nothing would leave no record of its decision, so reject it.
	hasOutcome := len(a.data) > 0 || len(a.reasons) > 0
	if a.request.Once && !hasOutcome && slices.ContainsFunc(a.operations, operation.needsState) {
		// Record this as a failed precondition, because returning an error would be final. We may have looked at a
		// stale cached state, and a failed precondition is retried if the stream has changed.
		a.reasons = []error{errNoOutcome}
	}
	if len(a.reasons) > 0 {
		return nil, nil
	}
	return a.finish(), nil
}

// finish passes the updated state on to the next call in the batch, and returns this call's events.
func (a *attempt) finish() []eventstore.EventData {
	for i, v := range a.views {
		a.views[i] = v.with(a.numbered(), a.expiry)
	}
	a.turn.State = round{a.numbered(), a.expiry, a.views}
	return a.data
}

// add encodes events and adds them to the pending append.
func (a *attempt) add(ctx context.Context, events []any, options []WriteOption, unchecked *erasure.Trace) error {
	encoded, err := engine.Encode(ctx, &a.stream.engine, &a.request, a.stream.events, events, options)
	if err == nil {
		// The events may repeat personal data that we decrypted earlier and that has since been erased. Erasing deletes
		// the data's encryption key, so check that the keys we decrypted with still exist.
		// Encode has done that for the keys that ctx tracks. unchecked holds any others, and may be nil.
		err = unchecked.CheckEncoded(ctx, encoded.Expiry)
	}
	if err != nil {
		return err
	}

	a.events = engine.Add(a.turn, a.events, &encoded, a.turn.Last()+int64(len(a.data)))
	a.data = append(a.data, encoded.Data...)
	a.expiry = a.expiry.And(encoded.Expiry)
	return nil
}

// numbered returns all events of the pending append, each with the event number that it will be stored under.
func (a *attempt) numbered() []typed.Event[any] {
	// Our own events come last. Renumber them if they were added before we knew where the stream ends.
	own := a.events[len(a.events)-len(a.data):]
	if first := a.turn.Last() + 1; len(own) > 0 && own[0].Event.Number != first {
		for i := range own {
			own[i].Event.Number = first + int64(i)
		}
	}
	return a.events
}
