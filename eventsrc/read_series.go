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
	"github.com/goeventstore/eventstore/internal/base/erasure"
	"github.com/goeventstore/eventstore/typed"
)

func (v *viewCore) History(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[State[any], error] {
	streamKey := v.streamKey(key)
	first, err := firstNumber(streamKey, orStart(from))
	if err != nil {
		return errorSeq[State[any]](v.wrapError("read the history of", key, err))
	}

	return func(yield func(State[any], error) bool) {
		ctx, it := v.startIteration(ctx, streamKey)
		en, first, err := v.startEntry(ctx, key, first)
		if err != nil {
			yield(noState(), v.wrapError("read the history of", key, err))
			return
		}
		if en.Last == first && !yield(v.result(en, key), nil) {
			return
		}

		rest := engine.Span{Until: engine.End, Gaps: v.cfg.AllowTruncated}
		var stopped error
		_, err = v.loader.Advance(ctx, streamKey, en, &replay{Span: rest, Visit: func(en *entry, e typed.Event[any]) bool {
			if en.Last < first || !v.affectsKey(e, key) {
				return true
			}
			stopped = it.renew(ctx, en)
			return stopped == nil && yield(v.result(en, key), nil)
		}})
		if err := cmp.Or(err, stopped); err != nil {
			yield(noState(), v.wrapError("read the history of", key, err))
		}
	}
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

func (v *viewCore) Follow(ctx context.Context, key string, from eventstore.Checkpoint) iter.Seq2[State[any], error] {
	streamKey := v.streamKey(key)
	return func(yield func(State[any], error) bool) {
		start, err := v.stream.startOfFollow(ctx, streamKey, from)
		if err != nil {
			yield(noState(), v.wrapError("follow", key, err))
			return
		}

		ctx, it := v.startIteration(ctx, streamKey)
		en, first, err := v.startEntry(ctx, key, start.first)
		if err != nil {
			yield(noState(), v.wrapError("follow", key, err))
			return
		}
		if en.Last == first && !yield(v.result(en, key), nil) {
			return
		}

		// If the state has no ID for its last event, start over from the beginning of the stream. The state may lack
		// that event, because the server can report an event's number before the event is readable. An empty stream, or
		// one whose newest events were deleted, also ends up here.
		if en.ID == uuid.Nil {
			en = v.emptyEntry(streamKey)
		}
		en = en.copy()

		each := func(yield func(eventstore.ResolvedEvent, error) bool) {
			loaded := lastLoaded{stream: cmp.Or(en.source, en.name), number: en.Last, id: en.ID}
			for e, err := range v.stream.storage.Follow(loaded.in(ctx), en.name, en.Last+1) {
				if err == nil {
					err = v.checkNext(en.Last, e.Original())
				}
				if err == nil {
					en.include(e.Original())
				}
				if engine.IsDeletion(err) {
					v.stream.invalidate(streamKey)
				}
				if !yield(e, err) || err != nil {
					return
				}
			}
		}

		origin := engine.Origin{Registry: v.stream.events.WithContext(ctx)}
		for e, err := range v.stream.decode(ctx, each) {
			if err == nil {
				err = v.add(en, streamKey, e, origin)
			}
			if err != nil {
				yield(noState(), v.wrapError("follow", key, err))
				return
			}

			if en.Last >= first && v.affectsKey(e, key) {
				if err := it.renew(ctx, en); err != nil {
					yield(noState(), v.wrapError("follow", key, err))
					return
				}
				if !yield(v.result(en, key), nil) {
					return
				}
			}
		}
	}
}

// iteration serves one History or Follow call, which keeps a state in memory and applies events to it one by one. It
// detects when that state must be reloaded, for example because personal data in it has been erased.
type iteration struct {
	view  *viewCore
	key   string         // the ID part of the stream's name, such as "42" for "order-42"
	trace *erasure.Trace // the keys that decrypted personal data in the state; deleting a key erases that data
}

func (v *viewCore) startIteration(ctx context.Context, key string) (context.Context, *iteration) {
	ctx, trace := erasure.Begin(ctx)
	return ctx, &iteration{view: v, key: key, trace: trace}
}

// renew reloads a state from the storage if it may hold personal data that has since been erased.
func (it *iteration) renew(ctx context.Context, en *entry) error {
	isValid, err := it.trace.Renew(ctx) // false if the state may contain personal data that has since been erased
	if err != nil {
		return err
	}
	if isValid {
		return nil
	}

	again, err := it.view.load(ctx, it.key, it.view.spanUntil(en.Last))
	if err != nil {
		return err
	}
	if again.Last != en.Last {
		return engine.ErrOtherEvents
	}
	*en = *again.copy() // overwriting is safe, because no other goroutine has en
	return nil
}

// affectsKey reports whether an event can change the value of a key.
func (v *viewCore) affectsKey(e typed.Event[any], key string) bool {
	if v.cfg.Keys == nil {
		return true
	}
	return slices.Contains(v.cfg.Keys(e), key)
}
