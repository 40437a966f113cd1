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

// scopeState is the state computed from a stream up to a certain event. It is immutable once other goroutines see it.
type scopeState struct {
	engine.Entry
	state     any
	ownsState bool              // false if the state's memory may be shared, so it may need a defensive copy
	isDeleted bool              // the stream was deleted, and has no new event yet
	isPartial bool              // an event was skipped or could not be decoded
	progress  *snapshotProgress // tracks when the next snapshot is due; shared by all copies of this state

	// earlierStates keeps a few past states, for answering a retry of a request that has already succeeded. The retry
	// must return the state as it was back then, and starting from a past state saves replaying the whole stream.
	earlierStates engine.EarlierStates[*scopeState]
}

// snapshotProgress holds what is needed to decide when a stream's next snapshot is due, and to compute it.
type snapshotProgress struct {
	atomic.Int64 // the number of the last event that is in a snapshot, or -1
	// read is the state from which we compute the next snapshot. It has only events that we read from the server. Our
	// latest state will not do, because our own writes are in it with local timestamps instead of the server's.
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

// addNew updates the state p with events that are about to be appended.
func (s *scopes) addNew(p *scopeState, events []typed.Event[any]) {
	for _, e := range events {
		s.add(p, e, true)
		// Make the next update work on a copy of the state. The state may have kept a slice or map from this event, so
		// updating it in place could alter the event, which we still need for the caller or for a retry.
		if s.guard != nil && engine.HasReferences(e.Value) {
			p.ownsState = false
		}
	}
}

// add updates the state p in place with the next event, so p must not be shared with other goroutines. The isNew flag
// marks an event that is not stored yet.
func (s *scopes) add(p *scopeState, e typed.Event[any], isNew bool) {
	if s.window > 0 && p.earlierStates.IsDue(p.Last) {
		older := *p
		older.earlierStates = engine.EarlierStates[*scopeState]{}
		// Keep this past state, so that a retried request can get its original result. It lives inside the current
		// state, so that erasing personal data evicts both from the cache together.
		p.earlierStates.Add(&older)
		// Make the next update work on a copy of the state. Otherwise the application could change older too, for
		// example with slices.Insert, because the two states share their slices.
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
			s.cache.Replace(stream, known, p) // cache partial progress too, so the next call need not redo it
		}

		// Some events were deleted, so invalidate the cached state. Otherwise the next request would use it without
		// noticing, because a delete does not change the stream's version and so causes no conflict.
		if engine.IsDeletion(err) {
			s.cache.Invalidate(stream, func(cached *scopeState) *scopeState {
				next := cached.copy()
				return &next
			})
		}
		return p, err
	})
}

// To compute a stream's state, we take a base state and replay the later events onto it. These are the possible bases,
// in order of preference. We try the next base if the events that we would have to replay were deleted.
const (
	fromCache = iota
	fromSnapshot
	fromFirstEvent
	fromLastResort // use a snapshot even though a different version of the application wrote it
	fromRecreation // use an empty state, if the whole stream was deleted and so starts over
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

		// Don't start from the cached state if we have caught the application modifying states in place. That bug may
		// have corrupted any state in the cache.
		isCorrupted := func() bool { return start == known && s.cache.Purity.IsBroken() }
		if start == nil || start.Last > until || isCorrupted() {
			continue
		}

		p, err := s.advance(ctx, scope, start, until)
		// Retry if someone has just recreated the stream: our first read found it deleted, but this one found events.
		onlyLookedDeleted := source == fromRecreation && start.isDeleted && errors.Is(err, engine.ErrOtherEvents)
		if isCorrupted() || onlyLookedDeleted {
			continue
		}

		isBadStart := errors.Is(err, engine.ErrOtherEvents) || errors.Is(err, ErrTruncated)
		if source >= fromRecreation || !isBadStart || errors.Is(err, eventstore.ErrHistoryChanged) {
			// Older releases could leave plaintext personal data in a snapshot. Remove such a snapshot once we have
			// computed the state without it, or once the stream is permanently deleted.
			isUnneeded := err == nil || errors.Is(err, eventstore.ErrStreamDeleted)
			if found.isPersonal && isUnneeded {
				s.removeSnapshots(ctx, scope)
			}
			return p, err
		}
	}
}

// advance brings a state forward by reading and applying newer events. If a read fails after some progress, it returns
// the state reached so far along with the error. If an event cannot be decoded, it returns only the error.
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

// firstKey is the metadata key with which we mark the first event of a stream that we recreate after a delete. Without
// the mark, a reader could not tell this fresh start from a truncated stream, which has lost events that it needs.
const firstKey = "atomicStoreFirst"

// afterDeletion finds out why a stream's first events are missing. If the whole stream was deleted, it returns the
// empty state from which the stream starts over. If the stream was only truncated, it returns ErrTruncated.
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
	// A stream without events was either deleted or truncated. The backward read above was meant to tell which, so if
	// it failed, return its error rather than guess.
	if failed != nil && len(page.Events) == 0 {
		return nil, failed
	}

	isFirst := false
	p.Last = page.Last
	if len(page.Events) > 0 {
		p.Last = page.Events[0].Original().Number - 1
		// Check whether the oldest remaining event is marked as the start of a recreated stream. Ignore a decoding
		// error, because it means that another program wrote the metadata, so the event has no such mark.
		_, _ = typed.Metadata(page.Events[0], firstKey, &isFirst)
	}
	if !isFirst {
		return nil, fmt.Errorf("%w: set Config.AllowTruncated if validations do not need them", engine.Truncated(stream, p.Last+1))
	}
	p.progress.Store(p.Last)
	return p, nil
}
