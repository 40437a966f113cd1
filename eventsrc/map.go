package eventsrc

import (
	"context"
	"iter"
	"time"

	"github.com/goeventstore/eventstore"
)

// Reader returns the states of keys. *View is a Reader, and Map returns one.
type Reader[A any] interface {
	// Get returns the state of a key after the last event of its stream. The options accept older states.
	Get(ctx context.Context, key string, opts ...GetOption) (State[A], error)
	// At returns the state of a key after the event with a number. If the stream has fewer events, it returns the last state.
	At(ctx context.Context, key string, sequence int64) (State[A], error)
	// AtTime returns the state of a key after the last event that was stored at t or before it.
	AtTime(ctx context.Context, key string, t time.Time) (State[A], error)
	// History returns the state of a key after each event from a checkpoint on.
	History(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[State[A], error]
	// Follow returns the same states as History, and then waits for new events. When ctx ends, the last pair has its error.
	Follow(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[State[A], error]
}

// Map returns a reader whose values are computed from those of another one, such as a view that shows only a part of them.
// It panics if one of them is nil.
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
