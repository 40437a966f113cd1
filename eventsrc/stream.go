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

// Stream represents all streams of one category, such as bank accounts. Each aggregate is identified by a key of 1 to
// 1,024 bytes of UTF-8, and its events are stored in the stream <category>-<key>. A Stream is safe for concurrent use.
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

// StreamOption is an option for [NewStream].
type StreamOption func(*streamOptions)

type streamOptions struct {
	backoff    func() backoff.BackOff
	otherViews []string
}

// WithBackoff sets the retry policy for conflicts with other writers. When the backoff that f creates returns
// [backoff.Stop], the call fails with [ErrTooManyConflicts]. The default is FullJitter(20, 5*time.Millisecond, 2),
// which waits at most 14.35 seconds in total.
//
// A conflict does not count as an attempt if the append was shared with other calls, and neither does the first
// conflict that was caused by stale cached state. Once a call has had as many such conflicts as it has attempts, it
// stops sharing appends.
func WithBackoff(f func() backoff.BackOff) StreamOption {
	return func(o *streamOptions) { o.backoff = f }
}

// NewStream returns a Stream for the given category of a storage. It makes no requests, and panics if an argument is
// invalid.
//
// The category must not be empty or begin with "$". It must not contain "-" either, because the server's $by_category
// projection splits stream names there.
func NewStream[E any](storage Storage, category string, events *typed.Registry[E], opts ...StreamOption) *Stream[E] {
	switch {
	case storage == nil:
		panic("eventsrc: the storage is nil")
	case events == nil:
		panic("eventsrc: the event registry is nil")
	case category == "" || strings.Contains(category, "-") || strings.HasPrefix(category, "$"):
		panic(fmt.Sprintf("eventsrc: the category must not be empty, contain \"-\" or begin with \"$\", got %q", category))
	}
	s := &Stream[E]{storage: storage, category: category, events: events}
	s.options.backoff = FullJitter(20, 5*time.Millisecond, 2)
	for _, set := range opts {
		set(&s.options)
	}
	if s.options.backoff == nil {
		panic("eventsrc: the function passed to WithBackoff is nil")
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

// Events yields the events of a key, starting at from, which must be [eventstore.Start] or come from [eventstore.At] or
// [eventstore.After]. For a key without events, the sequence is empty.
func (s *Stream[E]) Events(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[typed.Event[E], error] {
	first, err := firstNumber(key, from)
	if err != nil {
		return failed[typed.Event[E]](fmt.Errorf("read the events of %.200q: %w", s.name(key), err))
	}
	return typed.Events(s.events.WithContext(ctx), engine.Events(ctx, s.storage, s.name(key), first))
}

// Follow yields the same events as [Stream.Events] and then waits for new ones. When ctx is done, it yields the
// context's error. After a restore of the server, it ends like [View.Follow].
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
