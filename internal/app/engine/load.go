package engine

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

// Loader builds the states of streams, and keeps them in its cache. It continues from the best start that there is:
//
//  1. a cached state
//  2. a snapshot of the running code
//  3. the first event
//  4. if that is deleted, any snapshot that may replace the deleted events
//  5. with AllowTruncated the first event that is left, and otherwise what Model.AfterDeletion says
type Loader[S State] struct {
	Model          Model[S]
	Streams        *Streams
	Events         *typed.Registry[any]
	AllowTruncated bool
	Cache          Cache[S] // by the keys of the streams
}

// Model is what a Loader knows about one kind of state, and about the format of its snapshots.
type Model[S State] interface {
	// Stream returns the name of the stream that has a key.
	Stream(key string) string
	// Empty returns a new state without events.
	Empty(key string) S
	// Copy returns a state to which events can be added, without an effect on the original.
	Copy(state S) S
	// Include records the next event of the stream in a state, whether or not the registry decodes it.
	Include(state S, e *eventstore.Event, created time.Time)
	// Apply calls the program's function for the event that was just included.
	Apply(state S, key string, e typed.Event[any], from Origin) error

	// Snapshots begins the search for snapshots of one load.
	Snapshots(ctx context.Context, key string) SnapshotSearch[S]
	// IsSnapshotDue reports whether a state is worth a snapshot.
	IsSnapshotDue(state S) bool
	// SaveHalfway saves a snapshot during a load that may miss its deadline. It must not keep the state.
	SaveHalfway(ctx context.Context, key string, state S)
	// Loaded gets each current state that the loader has cached, and returns the state to use in its place.
	Loaded(ctx context.Context, key string, state S) S

	// AfterDeletion returns the state from which a stream starts over although it lacks its first events. Otherwise it
	// returns the error truncated, which it may extend.
	AfterDeletion(ctx context.Context, key string, truncated error) (S, error)
	// Invalidate is called when a read has missed events of a stream. It must call Cache.Invalidate.
	Invalidate(key string)
}

// SnapshotSearch finds the snapshots for one load. The zero value is for a model that stores none.
type SnapshotSearch[S State] struct {
	// States yields the states of the snapshots that end at the event until or before it, and that may be used for a
	// purpose, the best first. It logs what it cannot read, yields that error, and goes on.
	States func(until int64, purpose Purpose) iter.Seq2[S, error]
	// End is optional. It gets the error of the load.
	End func(err error)
}

// ErrOtherVersion is for SnapshotSearch.States. It says that an epoch has a format which the code cannot use. That is
// harmless as long as the stream still has all its events.
var ErrOtherVersion = errors.New("the epoch was stored before the view was changed")

// Latest returns the current state of a stream. It reads the events that the cache does not have yet, or only the last
// tail of them if that is not 0.
func (l *Loader[S]) Latest(ctx context.Context, key string, tail int64) (S, error) {
	return l.Cache.Load(ctx, key, func(known S) (S, error) {
		all := Replay[S]{Span: Span{Until: End, Tail: tail}, halftime: halftimeOf(ctx)}
		next, isCached, err := l.catchUp(ctx, key, known, &all)
		if isCached {
			next = l.Model.Loaded(ctx, key, next)
		}
		return next, err
	})
}

// Query is Latest for a caller that has no turn. Its read saves a command that follows soon the check of the state.
func (l *Loader[S]) Query(ctx context.Context, key string, tail int64) (S, error) {
	seen := l.Streams.newSighting()
	state, err := l.Latest(ctx, key, tail)
	if err != nil {
		return state, err
	}

	l.Streams.sightings.addForEvent(l.Model.Stream(key), state.entry().Watermark, seen)
	return state, nil
}

// catchUp brings the cached state of a stream, which may be nil, to the end of a replay. isCached is false if the cache
// has preferred the state of another goroutine.
func (l *Loader[S]) catchUp(ctx context.Context, key string, known S, r *Replay[S]) (next S, isCached bool, err error) {
	var none S
	next, err = l.continueCached(ctx, key, known, r)
	if IsBadStart(err) {
		if known != none {
			l.Cache.dropEarlier(key)
			known = l.Cache.Get(key) // the failed read may have swapped it for a copy, and Replace compares pointers
		}
		next, err = l.Load(ctx, key, r)
	}

	if err != nil {
		hasProgress := next != none && (known == none || next.entry().Last > known.entry().Last)
		if hasProgress {
			l.Cache.Replace(key, known, next) // so that the next call resumes there
		}
		return none, false, err
	}
	return next, next == known || l.Cache.Replace(key, known, next), nil
}

// At returns the state that a stream had after the event span.Until.
func (l *Loader[S]) At(ctx context.Context, key string, span Span) (S, error) {
	return l.rebuild(ctx, key, &Replay[S]{Span: span})
}

// rebuild returns the state at the end of a replay, without an effect on the cached one.
func (l *Loader[S]) rebuild(ctx context.Context, key string, r *Replay[S]) (S, error) {
	next, err := l.continueCached(ctx, key, l.Cache.upTo(key, r.Until), r)
	if !IsBadStart(err) {
		return next, err
	}
	return l.Load(ctx, key, r)
}

// Cached returns the cached state of a stream, for a caller that reads no events. It returns nil if there is none, or
// if the state has personal data that was erased.
func (l *Loader[S]) Cached(ctx context.Context, key string) (none S) {
	if known := l.Cache.Get(key); known != none && known.entry().Expiry.IsUsable(ctx) {
		return known
	}
	return none
}

// continueCached is Advance for a cached state. The error is ErrOtherEvents if that is nil, or if the result has
// personal data that was erased.
func (l *Loader[S]) continueCached(ctx context.Context, key string, known S, r *Replay[S]) (none S, _ error) {
	if known == none {
		return none, ErrOtherEvents
	}

	next, err := l.Advance(ctx, key, known, r)
	if err == nil && !next.entry().Expiry.IsUsable(ctx) {
		return none, ErrOtherEvents
	}
	return next, err
}

// Load builds a state without the cache. It starts over if a later page announces the erasure of data that it has
// decrypted with a cached key.
func (l *Loader[S]) Load(ctx context.Context, key string, r *Replay[S]) (S, error) {
	for {
		r.kept = nil
		next, err := l.loadOnce(ctx, key, r)
		if err != nil || next.entry().Expiry.IsUsable(ctx) {
			return next, err
		}
	}
}

func (l *Loader[S]) loadOnce(ctx context.Context, key string, r *Replay[S]) (next S, err error) {
	search := l.Model.Snapshots(ctx, key)
	if search.End != nil {
		defer func() { search.End(err) }()
	}

	if search.States != nil {
		if next, err := l.continueSnapshot(ctx, key, r, search); !IsBadStart(err) {
			return next, err
		}
	}

	next, err = l.Advance(ctx, key, l.Model.Empty(key), r)
	if errors.Is(err, ErrTruncated) {
		return l.loadTruncated(ctx, key, r, search, err)
	}
	return next, err
}

// continueSnapshot is Advance for the best snapshot that can be continued. Without one, the error is ErrOtherEvents.
func (l *Loader[S]) continueSnapshot(
	ctx context.Context, key string, r *Replay[S], search SnapshotSearch[S],
) (none S, _ error) {
	for stored, err := range search.States(r.Until, ToContinue) {
		if err != nil {
			continue
		}
		if next, err := l.Advance(ctx, key, stored, r); !IsBadStart(err) {
			return next, err
		}
	}
	return none, ErrOtherEvents
}

// loadTruncated builds the state of a stream whose oldest events are deleted, as the error truncated says.
func (l *Loader[S]) loadTruncated(
	ctx context.Context, key string, r *Replay[S], search SnapshotSearch[S], truncated error,
) (none S, _ error) {
	// The events after a snapshot can be gone too, because another process has just stored a newer one. So search again
	// for as long as that finds a newer one.
	var unusable error
	for tried, newest := int64(-2), int64(-1); newest > tried && search.States != nil; {
		tried = newest
		unusable = nil
		for stored, err := range search.States(r.Until, ToReplaceEvents) {
			if err != nil {
				unusable = err
				continue
			}
			if last := stored.entry().Last; last > tried {
				newest = max(newest, last)
				if next, err := l.Advance(ctx, key, stored, r); !IsBadStart(err) {
					return next, err
				}
			}
		}
	}

	switch {
	case errors.Is(unusable, ErrOtherVersion):
		return none, fmt.Errorf("%w, and no snapshot replaces them: %w", truncated, unusable)
	case unusable != nil: // the failure may be temporary, whereas ErrTruncated would look permanent
		return none, fmt.Errorf("%v, and no snapshot replaces them: %w", truncated, unusable) //nolint:errorlint // see above
	case l.AllowTruncated:
		r.Gaps = true
		return l.Advance(ctx, key, l.Model.Empty(key), r)
	}
	return l.loadAfterDeletion(ctx, key, r, truncated)
}

func (l *Loader[S]) loadAfterDeletion(ctx context.Context, key string, r *Replay[S], truncated error) (none S, _ error) {
	for {
		start, err := l.Model.AfterDeletion(ctx, key, truncated)
		if err != nil {
			return none, err
		}
		if start.entry().Last > r.Until {
			return none, truncated
		}

		// The stream can have been recreated since it looked deleted.
		next, err := l.Advance(ctx, key, start, r)
		if !errors.Is(err, ErrOtherEvents) || errors.Is(err, eventstore.ErrHistoryChanged) {
			return next, err
		}
	}
}

// Commit caches a state that AddNew has built from stored, once its new events are stored too. It reports whether the
// cache has taken the state.
func (l *Loader[S]) Commit(key string, stored, next S) bool {
	if next.entry().IsProvisional {
		l.Model.Invalidate(key)
		return false
	}
	return l.Cache.Replace(key, stored, next)
}
