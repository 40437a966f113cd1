package atomicstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/typed"
)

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
	fromAllEvents  // replay them instead of using the snapshot of another build, unless one is gone
	fromFallback   // that snapshot
	fromFirstEvent // with AllowTruncated, the first one that is left
	fromLastResort // a snapshot that was built with other event types
	fromRecreation // an empty state, if the whole stream was deleted and so starts over
)

// stateAt computes a stream's state up to and including the given event number. The caller may pass an earlier state,
// to avoid replaying the stream from its start.
func (s *scopes) stateAt(ctx context.Context, scope string, known *scopeState, until int64) (*scopeState, error) {
	var found foundSnapshot
	for source := fromCache; ; source++ {
		start, err := s.startOf(ctx, scope, source, known, &found)
		if err != nil {
			return nil, err
		}
		if start == nil || start.Last > until {
			continue
		}

		span := engine.Span{Until: until, Gaps: s.cfg.AllowTruncated && source != fromAllEvents}
		p, err := s.advance(ctx, scope, start, span)

		// Someone may just have recreated the stream: our first read found it deleted, but this one found events.
		onlyLookedDeleted := source == fromRecreation && start.isDeleted && errors.Is(err, engine.ErrOtherEvents)
		isBadStart := source < fromRecreation && engine.IsBadStart(err) && !errors.Is(err, eventstore.ErrHistoryChanged)
		if onlyLookedDeleted || isBadStart {
			continue
		}

		// Remove a snapshot with personal data once we have computed the state without it, or the stream is gone for
		// good.
		isUnneeded := err == nil || errors.Is(err, eventstore.ErrStreamDeleted)
		if found.IsPersonal && isUnneeded {
			s.removeSnapshots(ctx, scope)
		}
		return p, err
	}
}

// startOf returns the base of a source, or nil if it has none. The source fromSnapshot sets found for the later ones.
func (s *scopes) startOf(
	ctx context.Context, scope string, source int, known *scopeState, found *foundSnapshot,
) (start *scopeState, err error) {
	switch source {
	case fromCache:
		start = known
	case fromSnapshot:
		*found, err = s.loadSnapshot(ctx, scope)
		start = found.stateIf(engine.ToContinue, engine.Usable)
	case fromAllEvents:
		if found.stateIf(engine.ToReplaceEvents, engine.Fallback) != nil {
			start = newScopeState(engine.Watermark{Last: -1}, nil)
		}
	case fromFallback:
		start = found.stateIf(engine.ToReplaceEvents, engine.Fallback)
	case fromFirstEvent:
		start = newScopeState(engine.Watermark{Last: -1}, nil)
	case fromLastResort:
		start = found.stateIf(engine.ToReplaceEvents, engine.LastResort)
	default:
		start, err = s.afterDeletion(ctx, scope)
	}
	return start, err
}

// advance brings a state forward by reading and applying newer events. If a read fails after some progress, it returns
// the state reached so far along with the error. If an event cannot be decoded, it returns only the error.
func (s *scopes) advance(ctx context.Context, scope string, from *scopeState, span engine.Span) (*scopeState, error) {
	p := from.copy()
	registry, trace := engine.Traced(ctx, s.cfg.Events)

	var halftime engine.Halftime
	if s.snapshots != "" && span.Until == engine.End {
		halftime = engine.HalftimeOf(ctx)
	}

	var undecoded error
	m, err := s.engine.Streams.Read(ctx, s.stream(scope), p.Watermark, span, func(events []eventstore.ResolvedEvent) error {
		decoded := 0
		for e, err := range typed.EventsOfPage(registry, events) {
			undecoded = err
			if err != nil {
				return err
			}
			if undecoded = s.add(&p, e, false); undecoded != nil {
				return undecoded
			}
			if e.Err == nil {
				decoded++
			}
		}
		p.isPartial = p.isPartial || decoded < len(events)

		if halftime.Take(ctx) {
			part := p.copy()
			part.Expiry = part.Expiry.And(trace.Expiry())
			s.saveSnapshot(ctx, scope, &part)
		}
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
