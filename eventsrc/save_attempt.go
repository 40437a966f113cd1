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

// operation is one part of a Save: new events and the condition for storing them. It is the non-generic form of
// Operation.
type operation struct {
	// decide holds a decideFunc. It is declared as any to keep users' builds fast; see docs/maintainers/aggregates.md.
	decide      any
	isBlind     bool // the events do not depend on what the stream contains
	makesEvents bool // an application function computes the events from the current state
	options     []WriteOption
	ids         []string // the IDs passed to RequestID and Once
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

// insert returns an operation that appends events unconditionally. It gets them from a function, because the
// application may still fill its slice until it calls Save.
func insert(events func() []any) operation {
	return operation{isBlind: true, decide: func(context.Context, *attempt) ([]any, error) { return events(), nil }}
}

// ifSequence returns an operation that appends events only if the stream's last event has the given number.
func ifSequence(sequence int64, events func() []any) operation {
	return operation{decide: func(ctx context.Context, a *attempt) ([]any, error) {
		if sequence < -1 {
			return nil, fmt.Errorf("%w: the sequence must be at least -1, got %d", eventstore.ErrArgument, sequence)
		}

		// One Save can run several operations, and each expects the stream to end with the events of those before it.
		// Count those events even if they were rejected, so that one failed check does not fail the later ones too.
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
	views  []*viewUse         // the views whose states the calls have read
}

// commit updates the caches of the views after a batch of events was stored. It returns a function that stores the
// snapshots that are now due, or nil if there are none.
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
	// Our next write to this stream waits for the function that we return. Otherwise it would find the same snapshots
	// still due, and try to store them too.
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
	keysRead *erasure.Trace // the encryption keys used for the states that were read; nil without Registry.Personal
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
	case err != nil && len(a.reasons) > 0: // the condition may have failed only because the state was outdated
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
		// A repeated call with RequestID must return its original result, so have the views cache earlier states too.
		if len(o.ids) > 0 && !o.isOnce {
			a.stream.usesIDs.Store(true)
		}

		a.request.Once = a.request.Once || o.isOnce
		a.request.Blind = a.request.Blind && o.isBlind && len(o.ids) == 0
	}
	return checkKey(a.key)
}

// onlyID checks that a Save has at most one request ID across its operations, and returns that ID. Call it for each
// operation in turn, passing in the previous result, or "" the first time.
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

// decide runs all operations of the call and returns the events to append. It returns no events if any condition is not
// met.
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
		case len(a.reasons) > reasons: // the condition failed, so later operations must not see these events
			a.rejected += len(events)
		case o.makesEvents:
			err = a.add(ctx, events, o.options, nil)
		// Personal data is erased by deleting its encryption key. ctx tracks the keys that we use, so that we can
		// recompute the events if one is deleted. These events came ready-made and cannot be recomputed, so use the
		// parent of ctx.
		default:
			err = a.add(caller, events, o.options, read)
		}
		if err != nil {
			return nil, err
		}
	}

	// The Once option detects repeated calls by an ID in their events, so such a call must store at least one event.
	// A call that only appends unconditionally is exempt, because it decides nothing.
	hasOutcome := len(a.data) > 0 || len(a.reasons) > 0
	if a.request.Once && !hasOutcome && slices.ContainsFunc(a.operations, operation.needsState) {
		// The operations may have seen a stale cached state, and might produce events from a fresh one. An error would
		// end the call, so report a failed condition instead, which is retried if the stream has changed.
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

// add encodes events and adds them to the pending append. unchecked may be nil.
func (a *attempt) add(ctx context.Context, events []any, options []WriteOption, unchecked *erasure.Trace) error {
	encoded, err := engine.Encode(ctx, &a.stream.engine, &a.request, a.stream.events, events, options)
	if err == nil {
		// Personal data that was erased after we read it must not be stored again. Encode has checked that for data
		// read with ctx. Do the same for any data that was read with another context.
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

// numbered returns the pending events of the batch with correct event numbers. It renumbers this call's events if they
// were added before the stream's last event number was known.
func (a *attempt) numbered() []typed.Event[any] {
	own := a.events[len(a.events)-len(a.data):]
	if first := a.turn.Last() + 1; len(own) > 0 && own[0].Event.Number != first {
		for i := range own {
			own[i].Event.Number = first + int64(i)
		}
	}
	return a.events
}
