package eventsrc

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/erasure"
	"github.com/goeventstore/eventstore/typed"
)

func (v *viewCore) History(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[State[any], error] {
	return v.series(ctx, "read the history of", key, func(ctx context.Context, s *series) error {
		first, err := firstNumber(s.streamKey, orStart(from))
		if err != nil {
			return err
		}
		en, err := s.begin(ctx, first)
		if err != nil {
			return err
		}

		rest := engine.Span{Until: engine.End, Gaps: v.cfg.AllowTruncated}
		visit := func(en *entry, e typed.Event[any]) error { return s.visit(ctx, en, e) }
		_, err = v.loader.Advance(ctx, s.streamKey, en, &replay{Span: rest, Visit: visit})
		return err
	})
}

func (v *viewCore) Follow(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[State[any], error] {
	return v.series(ctx, "follow", key, func(ctx context.Context, s *series) error {
		start, err := v.stream.startOfFollow(ctx, s.streamKey, from)
		if err != nil {
			return err
		}
		en, err := s.begin(ctx, start.first)
		if err != nil {
			return err
		}

		// If the state has no ID for its last event, start over from the beginning of the stream. The state may lack
		// that event, because the server can report an event's number before the event is readable. An empty stream, or
		// one whose newest events were deleted, also ends up here.
		if en.ID == uuid.Nil {
			en = v.emptyEntry(s.streamKey)
		}
		en = en.copy()

		origin := engine.Origin{Registry: v.stream.events.WithContext(ctx)}
		for e, err := range v.stream.decode(ctx, v.eventsAfter(ctx, s.streamKey, en)) {
			if err == nil {
				err = v.add(en, s.streamKey, e, origin)
			}
			if err == nil {
				err = s.visit(ctx, en, e)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// eventsAfter follows a stream from the end of an entry, and includes each event in that entry.
func (v *viewCore) eventsAfter(ctx context.Context, streamKey string, en *entry) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		loaded := lastLoaded{stream: cmp.Or(en.source, en.name), number: en.Last, id: en.ID}
		for e, err := range v.stream.storage.Follow(loaded.in(ctx), en.name, en.Last+1) {
			if err == nil {
				err = v.checkNext(en.Last, e.Original())
			}
			if err == nil {
				en.include(e.Original(), engine.TimeOf(e.Original()))
			}
			if engine.IsDeletion(err) {
				v.stream.invalidate(streamKey)
			}
			if !yield(e, err) || err != nil {
				return
			}
		}
	}
}

// series serves one loop over History or Follow, which keeps a state in memory and applies events to it one by one.
type series struct {
	view           *viewCore
	key, streamKey string
	first          int64          // the number of the first event whose state is yielded
	trace          *erasure.Trace // the keys that decrypted personal data in the state; deleting a key erases that data
	yield          func(State[any], error) bool
}

// errLoopEnded ends a series whose caller has left the loop.
var errLoopEnded = errors.New("the caller needs no further state")

// series returns the states that run yields, followed by its error.
func (v *viewCore) series(ctx context.Context, what, key string, run func(context.Context, *series) error) iter.Seq2[State[any], error] {
	return func(yield func(State[any], error) bool) {
		ctx, trace := erasure.Begin(ctx)
		err := run(ctx, &series{view: v, key: key, streamKey: v.streamKey(key), trace: trace, yield: yield})
		if err != nil && !errors.Is(err, errLoopEnded) {
			yield(noState(), v.wrapError(what, key, err))
		}
	}
}

// begin returns the state from which to replay the events from a number on. It yields that state if it is an epoch at
// that number.
func (s *series) begin(ctx context.Context, first int64) (en *entry, err error) {
	en, s.first, err = s.view.startEntry(ctx, s.key, first)
	if err != nil || en.Last != s.first {
		return en, err
	}
	return en, s.deliver(en)
}

// visit yields the state after an event, if the caller has asked for it.
func (s *series) visit(ctx context.Context, en *entry, e typed.Event[any]) error {
	if en.Last < s.first {
		return nil
	}
	if keys := s.view.cfg.Keys; keys != nil && !slices.Contains(keys(e), s.key) {
		return nil
	}

	if err := s.renew(ctx, en); err != nil {
		return err
	}
	return s.deliver(en)
}

func (s *series) deliver(en *entry) error {
	if !s.yield(s.view.result(en, s.key), nil) {
		return errLoopEnded
	}
	return nil
}

// renew reloads a state from the storage if it may hold personal data that has since been erased.
func (s *series) renew(ctx context.Context, en *entry) error {
	if isValid, err := s.trace.Renew(ctx); isValid || err != nil {
		return err
	}

	again, err := s.view.loader.Load(ctx, s.streamKey, &replay{Span: s.view.spanUntil(en.Last)})
	if err != nil {
		return err
	}
	if again.Last != en.Last {
		return engine.ErrOtherEvents
	}
	*en = *again.copy() // overwriting is safe, because no other goroutine has en
	return nil
}

// startEntry loads the state from which to start replaying a stream at event number first. It also returns the number
// to start at, which is higher than first if AllowTruncated is set and that event was deleted.
func (v *viewCore) startEntry(ctx context.Context, key string, first int64) (*entry, int64, error) {
	streamKey := v.streamKey(key)
	isTruncated := false
	if v.cfg.AllowTruncated {
		page, err := v.stream.storage.ReadPage(ctx, v.stream.name(streamKey), 0, 1)
		if err != nil {
			return nil, first, err
		}
		if len(page.Events) > 0 {
			oldest := page.Events[0].Original().Number
			isTruncated = oldest >= first
			first = max(first, oldest) // if the stream was truncated, start at its oldest remaining event
		}
	}

	if first == 0 {
		return v.emptyEntry(streamKey), first, nil
	}
	en, err := v.entryAt(ctx, streamKey, first-1) // the state just before event number first

	// If the earlier events were deleted, we cannot compute that state. Fall back to the state just after event number
	// first, which the application may have saved as a permanent snapshot (an epoch) before deleting them.
	mayNeedEpoch := isTruncated || errors.Is(err, ErrTruncated)
	if mayNeedEpoch && v.cfg.Keys == nil {
		epoch, epochErr := v.entryAt(ctx, streamKey, first)
		if isStop(ctx, epochErr) {
			return nil, first, epochErr
		}
		if epochErr == nil && epoch.Last == first {
			return epoch, first, nil
		}
	}
	return en, first, err
}
