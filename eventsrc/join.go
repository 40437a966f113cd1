package eventsrc

import (
	"context"
	"fmt"
	"iter"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/engine"
)

// Join returns a storage for moving streams from an old storage to a new one while programs run. Reads return the events of
// both. New events are stored only in the new storage. Before Join stores the first new event of a stream, it copies the
// old events of this stream to the new storage, with their ids and numbers. The old storage does not change.
//
// Stop the programs that write to the old storage alone before you start the first one with Join. Otherwise an event can get
// the same number as another one in the new storage. Join then returns an error. A copied event has the time at which it
// was copied.
//
// Join cannot write to a stream whose first events were deleted in the old storage: that gives ErrTruncated.
func Join(to, from Storage) Storage {
	if to == nil || from == nil {
		panic("eventsrc: Join needs two storages, got nil")
	}
	return joined{to, from}
}

type joined struct{ to, from Storage }

func (j joined) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	if err := j.copy(ctx, stream); err != nil {
		return eventstore.WriteResult{}, fmt.Errorf("copy %q from the old storage: %w", stream, err)
	}
	return j.to.Append(ctx, stream, expected, events)
}

// copy copies the events that only the old storage has. If several programs do it at the same time, each event is still
// stored once, because of its id and the expected version.
func (j joined) copy(ctx context.Context, stream string) error {
	last, err := j.from.ReadPage(ctx, stream, 0, 1)
	if err == nil && last.Last >= 0 {
		last, err = j.from.ReadPage(ctx, stream, last.Last, 1)
	}
	if err != nil || last.Last < 0 {
		return err
	}
	for {
		copied, err := j.to.ReadPage(ctx, stream, last.Last, 1)
		if err != nil {
			return err
		}
		if copied.Last >= last.Last {
			return checkCopy(copied, last)
		}
		page, err := j.from.ReadPage(ctx, stream, copied.Last+1, engine.PageSize)
		if err != nil {
			return err
		}
		if len(page.Events) == 0 || page.Events[0].Original().Number != copied.Last+1 {
			return fmt.Errorf("%w: event %d is missing", ErrTruncated, copied.Last+1)
		}
		var events []eventstore.EventData
		size := 0
		for _, e := range page.Events {
			o := e.Original()
			if size += len(o.Data) + len(o.Metadata); size > copySize && len(events) > 0 {
				break
			}
			events = append(events, eventstore.EventData{ID: o.ID, Type: o.Type, JSON: o.JSON, Data: o.Data, Metadata: o.Metadata})
		}
		if _, err := j.to.Append(ctx, stream, eventstore.ExpectedVersion(copied.Last), events); err != nil && !engine.IsConflict(err) {
			return err
		}
	}
}

// checkCopy compares the last event of the old storage with the event that has its number in the new one.
func checkCopy(copied, last eventstore.Page) error {
	if len(copied.Events) == 0 || len(last.Events) == 0 {
		return nil // it was deleted
	}
	to, from := copied.Events[0].Original(), last.Events[0].Original()
	if to.Number == from.Number && to.ID != from.ID {
		return fmt.Errorf("the event %d differs in both storages: a program still writes to the old one only: stop it", from.Number)
	}
	return nil
}

// copySize is how many bytes one append of copied events has, if it is more than one event. Some storages limit an append.
const copySize = 200_000

func (j joined) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	page, err := j.to.ReadPage(ctx, stream, from, count)
	if err != nil {
		return page, err
	}
	missing := max(from, page.Last+1) // the first event that may be in the old storage only
	older, err := j.from.ReadPage(ctx, stream, missing, max(count-len(page.Events), 1))
	if err != nil || older.Last <= page.Last {
		return page, err
	}
	if page.End && len(page.Events) < count {
		older.Events = append(page.Events[:len(page.Events):len(page.Events)], older.Events...)
		return older, nil
	}
	if page.End {
		page.End, page.Next = false, eventstore.At(missing)
	}
	page.Last = older.Last
	return page, nil
}

func (j joined) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for e, err := range engine.Events(ctx, j, stream, from) {
			if !yield(e, err) || err != nil {
				return
			}
			from = e.Original().Number + 1
		}
		j.to.Follow(ctx, stream, from)(yield)
	}
}

func (j joined) TruncateBefore(ctx context.Context, stream string, number int64) error {
	if err := j.copy(ctx, stream); err != nil {
		return err
	}
	return j.to.TruncateBefore(ctx, stream, number)
}
