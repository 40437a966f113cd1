package eventsrc

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/base/erasure"
	"github.com/goeventstore/eventstore/typed"
)

// This file builds the state of a stream from the best start that there is: a cached state, a snapshot, the first
// event, or whatever stands in for deleted events.

// latest returns the current state of a stream. It reads the events that the cache does not have yet.
func (v *viewCore) latest(ctx context.Context, streamKey string) (*entry, error) {
	return v.cache.Load(ctx, streamKey, func(known *entry) (*entry, error) { return v.catchUp(ctx, streamKey, known) })
}

// catchUp brings a stream's cached state, which may be nil, up to date. It stores a snapshot if one is due.
func (v *viewCore) catchUp(ctx context.Context, streamKey string, known *entry) (*entry, error) {
	all := v.resumable(ctx, streamKey)
	if known != nil && known.Expiry != nil && erasure.IsUnannounced(ctx) {
		return v.load(ctx, streamKey, all)
	}
	next, err := v.continueFrom(ctx, streamKey, known, all)
	if engine.IsBadStart(err) {
		if known != nil {
			known = v.cache.Get(streamKey) // the failed read may have swapped it for a copy, and Replace compares pointers
		}
		next, err = v.load(ctx, streamKey, all)
	}

	if err != nil {
		hasProgress := next != nil && (known == nil || next.Last > known.Last)
		if hasProgress {
			v.cache.Replace(streamKey, known, next) // keep the progress, so that the next call resumes there
		}
		return nil, err
	}

	isUnchanged := known != nil && known.lastRead == nil && known.Watermark == next.Watermark
	if isUnchanged {
		next = known
	} else if !v.cache.Replace(streamKey, known, next) {
		return next, nil
	}
	return v.saveSnapshot(ctx, streamKey, next), nil
}

// entryAt computes the state that a stream had at an event number.
func (v *viewCore) entryAt(ctx context.Context, streamKey string, number int64) (*entry, error) {
	known := v.cache.Get(streamKey)
	if known != nil && known.Last > number {
		known = known.earlierStates.UpTo(number)
	}

	if next, err := v.continueFrom(ctx, streamKey, known, v.spanUntil(number)); err == nil {
		return next, nil
	}
	return v.load(ctx, streamKey, v.spanUntil(number))
}

// continueFrom is advance for a cached state. The error is engine.ErrOtherEvents if that is nil or may not be used.
func (v *viewCore) continueFrom(ctx context.Context, streamKey string, known *entry, s span) (*entry, error) {
	if known == nil {
		return nil, engine.ErrOtherEvents
	}
	return v.advance(ctx, streamKey, known, s)
}

// load computes an entry without the cache: from a snapshot and the events after it, or else from all events.
func (v *viewCore) load(ctx context.Context, streamKey string, s span) (*entry, error) {
	v.tryRemoveLegacy(ctx, streamKey)
	if !v.outage.isActive() {
		if next, err := v.loadStored(ctx, streamKey, s, engine.ToContinue); !errors.Is(err, errNoSnapshot) {
			return next, err
		}
	}

	next, err := v.advance(ctx, streamKey, v.emptyEntry(streamKey), s)
	if errors.Is(err, ErrTruncated) {
		return v.loadTruncated(ctx, streamKey, s, err)
	}
	return next, err
}

// truncatedAttempts is how often a load looks for a snapshot that replaces deleted events. The events after the one
// that it finds can be gone too, if another process has just stored a newer epoch.
const truncatedAttempts = 5

// loadTruncated computes an entry of a stream whose oldest events are deleted, as the error truncated says.
func (v *viewCore) loadTruncated(ctx context.Context, streamKey string, s span, truncated error) (next *entry, err error) {
	for range truncatedAttempts {
		next, err = v.loadStored(ctx, streamKey, s, engine.ToReplaceEvents)
		if !errors.Is(err, errNoSnapshot) {
			return next, err
		}
	}

	hasNone := err == errNoSnapshot //nolint:errorlint // wrapped, it means that a snapshot cannot be read
	switch {
	case hasNone && v.cfg.AllowTruncated:
		s.Gaps = true
		return v.advance(ctx, streamKey, v.emptyEntry(streamKey), s)
	case hasNone || errors.Is(err, errEpochVersion):
		return nil, fmt.Errorf("%w, and %w", truncated, err)
	default: // reading the snapshots failed, which may be temporary, so let the caller retry
		return nil, fmt.Errorf("%v, and %w", truncated, err) //nolint:errorlint // ErrTruncated would look permanent
	}
}

var errNoSnapshot = errors.New("the view has no snapshot that replaces them")

// loadStored computes a stream's state from a snapshot and the events after it. The error matches errNoSnapshot if none
// can be continued.
func (v *viewCore) loadStored(ctx context.Context, streamKey string, s span, purpose engine.Purpose) (*entry, error) {
	none := errNoSnapshot
	for en, err := range v.storedEntries(ctx, streamKey, s.Until, purpose) {
		if err != nil {
			if !errors.Is(err, errEpochVersion) {
				v.warn(ctx, "read", streamKey, err)
			}
			none = fmt.Errorf("%w: %w", errNoSnapshot, err)
			continue
		}

		if next, err := v.advance(ctx, streamKey, en, s); !engine.IsBadStart(err) {
			return next, err
		}
	}
	return nil, none
}

// resumable returns the span of all events. A read of it stores a snapshot when half of the time of ctx has passed.
func (v *viewCore) resumable(ctx context.Context, streamKey string) span {
	s := v.spanUntil(engine.End)
	if _, hasDeadline := ctx.Deadline(); v.cfg.Snapshots == nil || !hasDeadline {
		return s
	}

	halftime := engine.HalftimeOf(ctx)
	s.visit = func(en *entry, _ typed.Event[any]) bool {
		if v.isSnapshotDue(en) && halftime.Take(ctx) && !v.outage.isActive() {
			en.age = snapshotAge{}
			v.tryStore(ctx, streamKey, en, engine.Halfway)
		}
		return true
	}
	return s
}
