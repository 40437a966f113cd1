package atomicstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/typed"
)

// scopeState is the state of a scope after a certain event. It is immutable once other goroutines can see it.
type scopeState struct {
	engine.Entry
	state     any
	ownsState bool              // false if the state's memory may be shared, so it may need a defensive copy
	isDeleted bool              // the stream was deleted, and has no new event yet
	isPartial bool              // an event was skipped or could not be decoded
	progress  *snapshotProgress // snapshot progress, shared with the states that derive from this state

	// earlierStates keeps a few older states. When a caller retries a request that already succeeded, its original
	// result is recomputed from one of them.
	earlierStates engine.EarlierStates[*scopeState]
}

// snapshotProgress holds what is needed to decide when a stream's next snapshot is due, and to compute it.
type snapshotProgress struct {
	atomic.Int64 // the number of the last event that is in a snapshot, or -1
	// read is a state built only from events read from the server. The next snapshot is computed from it, because the
	// cached state has local timestamps for the events that this process appended. It is nil until the first append.
	read atomic.Pointer[scopeState]
}

func newScopeState(m engine.Watermark, state any) *scopeState {
	p := &scopeState{Entry: engine.Entry{Watermark: m}, state: state, progress: new(snapshotProgress)}
	p.progress.Store(m.Last)
	return p
}

// copy returns a shallow copy to which events can be added.
func (p *scopeState) copy() scopeState {
	next := *p
	next.ownsState = false
	return next
}

// addNew applies events that are not stored yet to p.
func (s *scopes) addNew(p *scopeState, events []typed.Event[any]) {
	for _, e := range events {
		s.add(p, e, true)
		// The state may now share memory with the event, which the caller's result and any retry also use.
		if s.guard != nil && engine.HasReferences(e.Value) {
			p.ownsState = false
		}
	}
}

// add applies the next event to p, which no other goroutine may see yet. isNew means that the event is not stored yet.
func (s *scopes) add(p *scopeState, e typed.Event[any], isNew bool) {
	if s.window > 0 && p.earlierStates.IsDue(p.Last) {
		older := *p
		older.earlierStates = engine.EarlierStates[*scopeState]{}
		// A cached state is dropped when personal data in it may have been erased. This copy needs no such check,
		// because it is dropped together with the state that holds it.
		p.earlierStates.Add(&older)
		// The saved copy shares the state's memory. Mark it as shared even if the application set no Clone function.
		// Otherwise a later slices.Insert by the application could silently shift the copy's elements.
		p.ownsState = false
	}

	if s.guard == nil {
		p.state = s.fold(p.state, e)
	} else {
		s.foldGuarded(p, e, isNew)
	}

	p.isDeleted = false
	p.Include(e.Original())
}

func (s *scopes) foldGuarded(p *scopeState, e typed.Event[any], isNew bool) {
	if !p.ownsState {
		p.state = s.guard.Own(p.state)
		p.ownsState = true
	}

	step := engine.Step{Stream: e.Original().Stream, EventType: cmp.Or(e.Event, e.Link).Type, IsNew: isNew}
	s.guard.Apply(step, p.state, func() any {
		p.state = s.fold(p.state, e)
		return p.state
	})
}

func (s *scopes) logChange(err error) {
	s.logger().Error("an atomic store no longer caches its states, and its earlier snapshots may be wrong",
		slog.String("category", s.cfg.Category), slog.Any("err", err))
}

// latest returns the current state of a stream, reading any new events and updating the cache.
func (s *scopes) latest(ctx context.Context, scope string) (*scopeState, error) {
	stream := s.stream(scope)
	return s.cache.Load(ctx, stream, func(known *scopeState) (*scopeState, error) {
		p, err := s.stateAt(ctx, scope, known, engine.End)
		if p != nil {
			s.cache.Replace(stream, known, p) // even after an error, so that the next call resumes from there
		}

		// Deleting events does not change a stream's version, so an append would not detect it. Force a read first.
		if engine.IsDeletion(err) {
			s.cache.Invalidate(stream, func(cached *scopeState) *scopeState {
				next := cached.copy()
				return &next
			})
		}
		return p, err
	})
}

// These are the starting points for computing a state. They are tried in order, until the stream still has all the
// events that follow one of them.
const (
	fromCache = iota
	fromSnapshot
	fromFirstEvent
	fromLastResort // a snapshot that may differ from what a replay would give
	fromRecreation // an empty state, for a stream that was deleted and starts over
)

// stateAt computes a stream's state up to and including the given event number. The caller may pass an earlier state,
// to avoid replaying the stream from its start.
func (s *scopes) stateAt(ctx context.Context, scope string, known *scopeState, until int64) (*scopeState, error) {
	var found foundSnapshot
	for source := fromCache; ; source++ {
		var start *scopeState
		var err error
		switch source {
		case fromCache:
			start = known
		case fromSnapshot:
			found, err = s.loadSnapshot(ctx, scope)
			start = found.exact
		case fromFirstEvent:
			start = newScopeState(engine.Watermark{Last: -1}, nil)
		case fromLastResort:
			start = found.lastResort
		default:
			start, err = s.afterDeletion(ctx, scope)
		}
		if err != nil {
			return nil, err
		}

		// Without a Clone function, the application's Fold must not modify its argument. Once a runtime check has seen
		// it do so, the cached state cannot be trusted, because other requests pass it to Fold too.
		isCorrupted := func() bool { return start == known && s.cache.Purity.IsBroken() }
		if start == nil || start.Last > until || isCorrupted() {
			continue
		}

		p, err := s.advance(ctx, scope, start, until)
		// Someone can recreate a deleted stream between two of our reads. In that case, try once more.
		onlyLookedDeleted := source == fromRecreation && start.isDeleted && errors.Is(err, engine.ErrOtherEvents)
		if isCorrupted() || onlyLookedDeleted {
			continue
		}

		isBadStart := errors.Is(err, engine.ErrOtherEvents) || errors.Is(err, ErrTruncated)
		if source >= fromRecreation || !isBadStart || errors.Is(err, eventstore.ErrHistoryChanged) {
			// Earlier releases wrote snapshots that may hold personal data in plaintext, so those are never used.
			// Remove such a snapshot once the state has been computed without it, or the stream is permanently deleted.
			isUnneeded := err == nil || errors.Is(err, eventstore.ErrStreamDeleted)
			if found.isPersonal && isUnneeded {
				s.removeSnapshots(ctx, scope)
			}
			return p, err
		}
	}
}

// advance brings a state forward by reading and applying newer events. If a read fails partway, it returns the state
// reached so far along with the error. That state is nil if no event was applied or if decoding failed.
func (s *scopes) advance(ctx context.Context, scope string, from *scopeState, until int64) (*scopeState, error) {
	p := from.copy()
	registry, trace := engine.Traced(ctx, s.cfg.Events)

	var undecoded error
	span := engine.Span{Until: until, Gaps: s.cfg.AllowTruncated}
	m, err := s.engine.Streams.Read(ctx, s.stream(scope), p.Watermark, span, func(events []eventstore.ResolvedEvent) error {
		decoded := 0
		for e, err := range typed.EventsOfPage(registry, events) {
			undecoded = err
			if err != nil {
				return err
			}
			s.add(&p, e, false)
			if e.Err == nil {
				decoded++
			}
		}
		p.isPartial = p.isPartial || decoded < len(events)
		return nil
	})
	hasNoResult := undecoded != nil || m.Last == from.Last
	if err != nil && hasNoResult {
		return nil, err
	}

	p.Watermark = m
	p.Expiry = p.Expiry.And(trace.Expiry())
	return &p, err
}

// firstKey is a metadata key that marks the first event written after a stream was deleted. Without it, a recreated
// stream could not be told from a truncated one, because the server reports both in the same way.
const firstKey = "atomicStoreFirst"

// afterDeletion returns the empty state from which a deleted or recreated scope starts over. It fails with ErrTruncated
// if the stream was only truncated.
func (s *scopes) afterDeletion(ctx context.Context, scope string) (*scopeState, error) {
	stream := s.stream(scope)
	page, failed := history.ReadPage(ctx, s.server.Client, stream, eventstore.End, 1, s.server.Calls, eventstore.Backward())
	p := newScopeState(engine.Watermark{Last: page.Last}, nil)
	p.isDeleted = errors.Is(failed, eventstore.ErrStreamNotFound)
	if p.isDeleted {
		return p, nil
	}

	page, err := s.server.ReadPage(ctx, stream, 0, 1)
	if err != nil {
		return nil, err
	}
	// A stream without events was either deleted, and may start over, or truncated, which is an error. Only the first
	// of this function's two reads can tell which, so give up if that read failed.
	if failed != nil && len(page.Events) == 0 {
		return nil, failed
	}

	isFirst := false
	p.Last = page.Last
	if len(page.Events) > 0 {
		p.Last = page.Events[0].Original().Number - 1
		_, _ = typed.Metadata(page.Events[0], firstKey, &isFirst) // other programs can write other metadata
	}
	if !isFirst {
		return nil, fmt.Errorf("%w: set Config.AllowTruncated if validations do not need them", engine.Truncated(stream, p.Last+1))
	}

	p.progress.Store(p.Last)
	return p, nil
}
