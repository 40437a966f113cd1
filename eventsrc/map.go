package eventsrc

import (
	"context"
	"iter"
	"time"

	"github.com/goeventstore/eventstore"
)

// Reader is the read-only part of a view. It is implemented by [*View] and by the result of [Map].
type Reader[A any] interface {
	// Get returns the current state of a key. With options, it can return an older state.
	Get(ctx context.Context, key string, opts ...GetOption) (State[A], error)
	// At returns the state of a key after the event with the given number, or the latest state if the stream is
	// shorter.
	At(ctx context.Context, key string, sequence int64) (State[A], error)
	// AtTime returns the state of a key after the last event that was stored at or before t.
	AtTime(ctx context.Context, key string, t time.Time) (State[A], error)
	// History yields the state of a key after each event, starting at from.
	History(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[State[A], error]
	// Follow yields the same states as History and then waits for new events. When ctx is done, it yields the context's
	// error.
	Follow(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[State[A], error]
}

// Map returns a reader that applies change to every value that r returns, for example to hide some fields. It panics if
// either argument is nil.
func Map[A, B any](r Reader[A], change func(A) B) Reader[B] {
	if r == nil || change == nil {
		panic("eventsrc: Map needs a reader and a function, got nil")
	}
	return mapped[A, B]{r, change}
}

type mapped[A, B any] struct {
	reader Reader[A]
	change func(A) B
}

func (m mapped[A, B]) state(s State[A]) State[B] {
	to := State[B]{Status: s.Status, Sequence: s.Sequence, Time: s.Time, stream: s.stream}
	if s.Status == StatusValue {
		to.Value = m.change(s.Value)
	}
	return to
}

func (m mapped[A, B]) Get(ctx context.Context, key string, opts ...GetOption) (State[B], error) {
	s, err := m.reader.Get(ctx, key, opts...)
	return m.state(s), err
}

func (m mapped[A, B]) At(ctx context.Context, key string, sequence int64) (State[B], error) {
	s, err := m.reader.At(ctx, key, sequence)
	return m.state(s), err
}

func (m mapped[A, B]) AtTime(ctx context.Context, key string, t time.Time) (State[B], error) {
	s, err := m.reader.AtTime(ctx, key, t)
	return m.state(s), err
}

func (m mapped[A, B]) History(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[State[B], error] {
	return m.all(m.reader.History(ctx, key, from))
}

func (m mapped[A, B]) Follow(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[State[B], error] {
	return m.all(m.reader.Follow(ctx, key, from))
}

func (m mapped[A, B]) all(states iter.Seq2[State[A], error]) iter.Seq2[State[B], error] {
	return func(yield func(State[B], error) bool) {
		for s, err := range states {
			if !yield(m.state(s), err) {
				return
			}
		}
	}
}
