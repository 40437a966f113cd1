package eventsrc

import (
	"context"
	"fmt"
	"iter"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/typed"
)

// Stream stands for the streams of a category, such as bank accounts. Each account has a key, and its events are in the
// stream <category>-<key> of the storage. A key is UTF-8, and has 1 to 1,024 bytes. The methods are safe
// for concurrent use.
type Stream[E any] struct {
	storage  Storage
	category string
	events   *typed.Registry[E]
	options  streamOptions
	engine   engine.Engine[round[E]]
	usesIDs  atomic.Bool // a call has had a RequestID

	mu    sync.Mutex
	views []viewOfStream // those of NewView, in their order
}

// StreamOption is an option of NewStream.
type StreamOption func(*streamOptions)

type streamOptions struct {
	backoff    func() backoff.BackOff
	otherViews []string
}

// WithBackoff sets the pauses between the attempts to store events while other writers store events in the same stream.
// When the function returns backoff.Stop, the call fails with ErrTooManyConflicts. Default: FullJitter(20,
// 5*time.Millisecond, 2), which is at most 14.35 s in all.
//
// A conflict of an append that the call has shared with other calls does not count as an attempt, and neither does the first one
// with a value from memory. After as many of those as there are attempts, the call shares no more appends.
func WithBackoff(f func() backoff.BackOff) StreamOption {
	return func(o *streamOptions) { o.backoff = f }
}

// NewStream returns a stream whose events are in a storage. It does not connect to a server. It panics if an argument is
// not valid, because that is a mistake in the program.
//
// The category must not contain "-", so that the projection $by_category of the server can find all streams.
func NewStream[E any](storage Storage, category string, events *typed.Registry[E], opts ...StreamOption) *Stream[E] {
	switch {
	case storage == nil:
		panic("eventsrc: the storage is nil")
	case events == nil:
		panic("eventsrc: the registry of the event types is nil")
	case category == "" || strings.Contains(category, "-") || strings.HasPrefix(category, "$"):
		panic(fmt.Sprintf("eventsrc: the category must not be empty, contain \"-\" or begin with \"$\", got %q", category))
	}
	s := &Stream[E]{storage: storage, category: category, events: events}
	s.options.backoff = FullJitter(20, 5*time.Millisecond, 2)
	for _, set := range opts {
		set(&s.options)
	}
	if s.options.backoff == nil {
		panic("eventsrc: the function of WithBackoff is nil")
	}
	s.engine = engine.Engine[round[E]]{
		Streams: engine.NewStreams(storage), Backoff: s.options.backoff, Commit: commit[E],
		Requests: engine.NewRequests(requestKey, engine.RequestWindow, engine.DefaultCacheBytes),
		Patience: time.Second, // without it, an Update inside the function of another one would wait for ever
	}
	return s
}

func (s *Stream[E]) name(key string) string { return s.category + "-" + key }

func checkKey(key string) error {
	if err := engine.CheckLength("key", key); err != nil {
		return err
	}
	switch {
	case key == "":
		return fmt.Errorf("%w: the key is empty", eventstore.ErrArgument)
	case !utf8.ValidString(key): // a storage may take two such keys for the same
		return fmt.Errorf("%w: the key %q is not valid UTF-8", eventstore.ErrArgument, key)
	}
	return nil
}

// Events returns the events of a key from a checkpoint on: eventstore.Start, At or After. Without events, the loop ends at
// once.
func (s *Stream[E]) Events(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[typed.Event[E], error] {
	first, err := firstNumber(key, from)
	if err != nil {
		return failed[typed.Event[E]](fmt.Errorf("read the events of %.200q: %w", s.name(key), err))
	}
	return typed.Events(s.events.WithContext(ctx), engine.Events(ctx, s.storage, s.name(key), first))
}

// Follow returns the same events as Events, and then waits for new ones. When ctx ends, the last pair has its error.
func (s *Stream[E]) Follow(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[typed.Event[E], error] {
	first, err := firstNumber(key, from)
	if err != nil {
		return failed[typed.Event[E]](fmt.Errorf("follow %.200q: %w", s.name(key), err))
	}
	return typed.Events(s.events.WithContext(ctx), s.storage.Follow(ctx, s.name(key), first))
}

// firstNumber returns the number of the first event from a checkpoint on.
func firstNumber(key string, from eventstore.Checkpoint) (int64, error) {
	n, ok := from.Number()
	switch {
	case from.IsStart():
		n = 0
	case !ok:
		return 0, fmt.Errorf("%w: the checkpoint must be Start, At or After, got %v", eventstore.ErrArgument, from)
	case n < 0:
		return 0, fmt.Errorf("%w: an event number must not be negative, got %d", eventstore.ErrArgument, n)
	case from.Exclusive() && n < math.MaxInt64:
		n++
	}
	return n, checkKey(key)
}

func failed[T any](err error) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var none T
		yield(none, err)
	}
}
