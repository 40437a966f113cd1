package atomicstore

import (
	"context"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

// Config says where a store keeps its events, and how long it waits. Category and Events are required.
type Config[E any] struct {
	// Category is the first part of the stream names. The events of the scope "12" are in the stream <Category>-12. It
	// must not contain "-", so that all scopes are in the stream $ce-<Category> of the server's projections. A scope can
	// have 1,024 bytes.
	Category string
	// Events has the types of all events in these streams. An event that it cannot decode is an error, unless it was
	// changed with Skip or Keep.
	Events *typed.Registry[E]
	// Scope returns the scope of an event, or "" if the event does not say. With it, the argument scope may be empty. An
	// argument that is not the scope of the event is an error. Default: none.
	Scope func(E) string
	// Timeout is how long a single call of a validation may take. Default: 5 s.
	Timeout time.Duration
	// Queue is how many requests may wait for one scope. Further ones fail with ErrQueueFull. Default: 10,000.
	Queue int
	// CacheSize is how many events stay in memory, so that the next request need not read them. CacheBytes is how much memory
	// they may need. Above that, the store forgets the scopes that were not used for the longest time. It also keeps the last
	// scope that is too large by itself. Default: 100,000 and 64 MiB.
	CacheSize  int
	CacheBytes int
	// AllowTruncated lets validations work without the first events of a scope if these were deleted, such as by $maxCount.
	// They still get those that the store has in memory. Default: such a scope has the error ErrTruncated.
	AllowTruncated bool
	// CallOptions are used for each request to the server.
	CallOptions []eventstore.CallOption
}

// Store stores events that pass a validation, which gets all events of the scope. Its methods are safe for concurrent
// use.
type Store[E any] struct{ scopes *scopes[E, events[E]] }

// events has the events of a scope. Lists share their memory, and only the first one that gets a further event uses the room
// after them.
type events[E any] struct {
	list []typed.Event[E]
	used *atomic.Int64 // the length of the longest list in this memory
}

func (s events[E]) with(e typed.Event[E]) events[E] {
	if n := int64(len(s.list)); s.used == nil || !s.used.CompareAndSwap(n, n+1) {
		s.list, s.used = slices.Clip(s.list), new(atomic.Int64)
		s.used.Store(n + 1)
	}
	return events[E]{append(s.list, e), s.used}
}

// undo gives back the room of the events that were added to get after. Otherwise each conflict would copy the list.
func (s events[E]) undo(after events[E]) {
	if s.used != nil && s.used == after.used {
		s.used.CompareAndSwap(int64(len(after.list)), int64(len(s.list)))
	}
}

// all returns the list for the program, which gets a new one if it appends to it.
func (s events[E]) all() []typed.Event[E] { return slices.Clip(s.list) }

// before returns how many of the events have a lower number.
func (s events[E]) before(number int64) int {
	return sort.Search(len(s.list), func(i int) bool { return s.list[i].Original().Number >= number })
}

// Result is the result of a request that was accepted.
type Result[E any] struct {
	// Events has all events of the scope, with those of the request at the end. It shares memory with the store and
	// with other results: do not change the elements.
	Events []typed.Event[E]
	// Stored has only the events of the request.
	Stored []typed.Event[E]
	// Repeated is true if an earlier request with the same RequestID has stored the events, and this one has stored nothing.
	Repeated bool
}

// New returns a store. It does not connect to the server, and starts no goroutine.
func New[E any](client *eventstore.Client, cfg Config[E]) (*Store[E], error) {
	s, err := newScopes(client, cfg, 0, events[E].with, func(s events[E]) int { return len(s.list) })
	if err != nil {
		return nil, err
	}
	s.undo = events[E].undo
	return &Store[E]{s}, nil
}

// StoreIfValid stores an event in a scope if validate returns nil. validate gets all events of the scope, the oldest
// first. If another process stores an event in the scope before the append, StoreIfValid reads that event and calls
// validate again, until ctx ends. So validate must not have side effects. It cannot store events in the same scope.
//
// If validate returns an error, nothing is stored, and StoreIfValid returns this error. Before that it checks that the
// scope has no newer events, which could change the decision.
//
// validate runs in the goroutine of the caller. Its context ends after Config.Timeout. Then the answer does not count
// any more, and other requests of the scope continue, also if validate ignores its context. StoreIfValid returns
// ErrValidationTimeout when validate has returned.
//
// Requests of one store for the same scope are validated one after the other, in the order of the calls. Those that have
// waited share an append, so the past can end with events of earlier requests that are not stored yet. No request returns
// before these are stored. If ctx ends, the request leaves the queue. A request with a slow validation goes to the end of the
// queue from its third conflict on.
//
// If eventstore.MaybeApplied(err) is true, the event may have been stored. To find out, repeat the request with the
// same RequestID.
func (s *Store[E]) StoreIfValid(
	ctx context.Context, scope string, event E, validate func(ctx context.Context, past []typed.Event[E]) error, opts ...Option,
) (Result[E], error) {
	return s.StoreAllIfValid(ctx, scope, []E{event}, validate, opts...)
}

// StoreAllIfValid is StoreIfValid for several events. They are stored together or not at all.
func (s *Store[E]) StoreAllIfValid(
	ctx context.Context, scope string, values []E, validate func(ctx context.Context, past []typed.Event[E]) error, opts ...Option,
) (Result[E], error) {
	r, err := s.scopes.store(ctx, scope, values, func(ctx context.Context, past events[E]) error { return validate(ctx, past.all()) }, opts)
	if err != nil {
		return Result[E]{}, err
	}
	past := r.after.state
	if r.earlier != nil {
		past.list = past.list[:past.before(r.earlier.Last+1)]
		r.stored = past.all()[past.before(r.earlier.First):]
	}
	return Result[E]{Events: past.all(), Stored: r.stored, Repeated: r.earlier != nil}, nil
}

// Events returns all events of a scope, the oldest first. It does not wait for requests that are being validated. A
// scope without events has an empty list.
func (s *Store[E]) Events(ctx context.Context, scope string) ([]typed.Event[E], error) {
	past, err := s.scopes.read(ctx, scope)
	return past.all(), err
}

// Scopes returns the scopes that are in memory, in alphabetical order.
func (s *Store[E]) Scopes() []string { return s.scopes.names() }

// Close ends all requests with eventstore.ErrClosed. It cancels the contexts of the validations, but does not wait for
// them, so that a validation may call it. It does not close the client. The error is always nil.
func (s *Store[E]) Close() error {
	s.scopes.close()
	return nil
}
