package eventsrc

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/engine"
	"github.com/goeventstore/eventstore/internal/erasure"
)

// Tx is one run of the function of Transact. Pass it to View.Read and View.Emit. It is not safe for concurrent use, and these
// methods panic after the function has returned.
type Tx struct {
	ctx     context.Context //nolint:containedctx // of the call of Transact, with the trace
	read    *erasure.Trace  // the keys of the personal data that this run has seen
	storage Storage
	id      string
	options []WriteOption
	run     *engine.Transaction // nil after the function has returned
	streams map[string]any      // of *txStream[E], by the name in the storage
}

// TxResult says what Transact has done.
type TxResult struct {
	// Tokens has the last new event of each stream that got events, in the order in which the function first used the streams.
	Tokens []Token
	// Retries is how often Transact tried again because other writers stored events at the same time.
	Retries int
	// Repeated is true if an earlier call with the same RequestID has stored the events. This call has stored nothing.
	Repeated bool
}

// Transact makes one decision about several keys. It calls a function that reads keys with View.Read, and emits events for them
// with View.Emit. Then it stores all events or none, and only if no key that the function has used has changed:
//
//	_, err := eventsrc.Transact(ctx, storage, func(tx *eventsrc.Tx) error {
//		from, err := accounts.Read(tx, "1")
//		if err != nil {
//			return err
//		}
//		if from.Value.Cents < cents {
//			return errFunds
//		}
//		accounts.Emit(tx, "1", Withdrawn{Cents: cents})
//		accounts.Emit(tx, "2", Deposited{Cents: cents})
//		return nil
//	})
//
// After a conflict Transact calls the function again, with the pauses and the limit that WithBackoff has set for the first stream
// that the function uses. So the function must not have side effects. It begins with the values in memory, which may be old
// and need not fit together. If it returns an error or emits no events, Transact first checks that the values were the newest ones.
//
// The views must have been made with this storage, and it must be a MultiAppender. A server needs gRPC and version 26.1 or
// later. Otherwise the error matches errors.ErrUnsupported, and the function is not called. The function can use up to 1,000
// streams.
//
// The options apply to all events. If eventstore.MaybeApplied(err) is true, the events may have been stored. To find out, repeat
// the call with the same RequestID. The id is recognized when the function uses a key that got events the first time. The
// function then sees those keys as it did the first time, and its events and its error are ignored.
func Transact(ctx context.Context, storage Storage, decide func(tx *Tx) error, opts ...WriteOption) (TxResult, error) {
	var done engine.Transacted
	var result TxResult
	var read *erasure.Trace
	call := Operation[any]{}.With(opts...)
	id, err := onlyID("", call.ids)
	var several MultiAppender
	if err == nil {
		several, err = multiAppender(ctx, storage)
	}
	if err == nil {
		done, err = engine.Transact(ctx, several, func(run *engine.Transaction) error {
			traced, trace := erasure.Attempt(ctx)
			read = trace
			tx := &Tx{ctx: traced, read: read, storage: storage, id: id, options: call.options, run: run, streams: make(map[string]any)}
			defer func() { tx.run = nil }()
			return decide(tx)
		})
	}
	erasure.From(ctx).AddValue(read.Expiry()) // the caller may have kept the values of the last run
	if result.Retries, result.Repeated = done.Retries, done.Repeated; err != nil {
		return result, fmt.Errorf("transact: %w", err)
	}
	for _, s := range done.Stored {
		result.Tokens = append(result.Tokens, Token{Stream: s.Stream, Sequence: s.Last})
	}
	return result, done.Reason
}

func multiAppender(ctx context.Context, storage Storage) (MultiAppender, error) {
	several, ok := storage.(MultiAppender)
	switch {
	case storage == nil:
		return nil, fmt.Errorf("%w: the storage is nil", eventstore.ErrArgument)
	case !ok:
		return nil, fmt.Errorf("%w: the storage %T cannot append to several streams at once: see MultiAppender", errors.ErrUnsupported, storage)
	}
	_, err := several.AppendStreams(ctx, nil)
	return several, err
}

// Read returns the state of a key in a transaction, including the events that the transaction has emitted. The transaction is
// stored only if the stream of the key gets no other event meanwhile.
//
// If Read fails, this run stores nothing. Return the error. It can also mean that Transact must call the function again.
func (v *View[E, A]) Read(tx *Tx, key string) (State[A], error) {
	_, state := v.join(tx, key)
	return state, tx.run.Err()
}

// Emit adds events for a key to a transaction. It reads the key first, as Read does. If that fails, or the events cannot be
// encoded, Transact stores nothing and returns the error.
func (v *View[E, A]) Emit(tx *Tx, key string, events ...E) {
	switch s, _ := v.join(tx, key); {
	case s == nil || len(events) == 0:
	case len(tx.run.Earlier) > 0:
		s.emitted += int64(len(events))
	default:
		if err := s.add(tx.ctx, events, tx.options, nil); err != nil {
			tx.run.Fail(s.request.Stream, fmt.Errorf("emit to %q: %w", s.request.Stream, engine.AgainIfErased(tx.read, err)))
		}
	}
}

// txStream is the use of a stream in a run.
type txStream[E any] struct {
	attempt[E]
	emitted int64 // in a repeated call: the number of events that were ignored
}

// join returns the stream of a key in a run, and the state of the key. The stream is nil if the run has failed.
func (v *View[E, A]) join(tx *Tx, key string) (*txStream[E], State[A]) {
	if tx.run == nil {
		panic("eventsrc: a Tx was used after the function of Transact had returned")
	}
	if tx.run.Err() == nil {
		s, state, err := v.readIn(tx, key)
		if err == nil {
			return s, state
		}
		tx.run.Fail(v.stream.name(v.streamKey(key)), v.failed("read", key, err))
	}
	return nil, State[A]{Sequence: -1}
}

func (v *View[E, A]) readIn(tx *Tx, key string) (s *txStream[E], state State[A], err error) {
	name := v.stream.name(v.streamKey(key))
	known, isKnown := tx.streams[name]
	if s, _ = known.(*txStream[E]); !isKnown {
		if s, err = v.begin(tx, v.streamKey(key)); err != nil {
			return nil, state, err
		}
		tx.streams[name] = s
	} else if s == nil || s.stream != v.stream {
		return nil, state, fmt.Errorf("%w: the transaction has used another Stream value for it: call NewStream once for a category", eventstore.ErrArgument)
	}
	if state, err = v.use(tx.ctx, &s.attempt, key); err != nil {
		return nil, state, err
	}
	if !isKnown {
		earlier, isRepeated, err := s.turn.Repeated(tx.ctx)
		if err == nil && isRepeated {
			err = tx.run.Repeats(name, earlier)
		}
		if err != nil {
			return nil, state, err
		}
	}
	if earlier, ok := tx.run.Earlier[name]; ok {
		state, err = v.At(tx.ctx, key, min(earlier.First-1+s.emitted, earlier.Last))
	}
	return s, state, err
}

// begin adds the stream with a key to a run.
func (v *View[E, A]) begin(tx *Tx, key string) (s *txStream[E], err error) {
	if err := checkKey(key); err != nil {
		return nil, err
	}
	if !isSameStorage(tx.storage, v.stream.storage) {
		return nil, fmt.Errorf("%w: its Stream has another storage than Transact: give both the same value, and a pointer if the type is your own", eventstore.ErrArgument)
	}
	if tx.id != "" {
		v.stream.usesIDs.Store(true)
	}
	s = &txStream[E]{attempt: attempt[E]{stream: v.stream, key: key, read: tx.read}}
	s.request = engine.Request[round[E]]{Stream: v.stream.name(key), ID: tx.id}
	s.request.Decide = func(context.Context, *engine.Turn[round[E]]) ([]eventstore.EventData, error) { return s.finish(), nil }
	s.turn, err = engine.Join(tx.run, &v.stream.engine, s.request, func() int64 {
		if en := v.cache.Get(key); en != nil {
			return en.Last
		}
		return -1
	})
	return s, err
}

// isSameStorage reports whether two storages are known to have the same events.
func isSameStorage(a, b Storage) bool {
	if a, ok := a.(clientStorage); ok {
		b, ok := b.(clientStorage)
		return ok && a.Client == b.Client
	}
	return reflect.ValueOf(a).Comparable() && a == b
}
