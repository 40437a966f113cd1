package eventsrc

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
)

// Join returns a storage that moves streams from an old storage to a new one while your programs keep running. Reads
// return the events of both, and new events go only to the new storage. Before it stores the first new event of a
// stream, it copies that stream's old events with their IDs and numbers. Typed readers still get the time that an
// event's writer has recorded, and the time of the copy for an event without one. The old storage is never modified.
//
// Stop all programs that write only to the old storage before you start the first one that uses Join, or two different
// events could get the same number. To detect this, every read and write compares the last event that both storages
// have, and fails if it differs.
//
// To move a category with two deployments:
//
//  1. Stop every program that writes only to the old storage. Do not truncate a stream while one might still be
//     running.
//  2. Start the programs with Join(to, from) as their storage.
//  3. Copy the remaining streams with [CopyStreams], or between two servers with "eventstore copy CATEGORY". If you
//     pass request IDs to [Transact], copy the category eventsrc_transaction too.
//  4. Switch the programs to the new storage alone.
//
// If both storages come from [On], a stream's metadata is copied before its events, so that it keeps its ACL and
// retention settings. Values that the new stream already has are kept. Because other storages have no metadata, moving
// a stream with an ACL, MaxAge or MaxCount to one of them fails with an error that matches [errors.ErrUnsupported].
// A type that wraps the result of On counts as that result here, if its ReadPage passes on the context.
//
// Writing to a stream that was truncated in the old storage fails with [ErrTruncated]. Between two servers, it succeeds
// once [CopyStreams] has copied the stream.
func Join(to, from Storage) Storage {
	if to == nil || from == nil {
		panic("eventsrc: Join needs two storages, got nil")
	}
	return joined{to, from}
}

// joined is a Storage that reads from an old and a new storage, and moves a stream to the new one before writing.
type joined struct{ to, from Storage }

func (j joined) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	if err := j.copy(ctx, stream); err != nil {
		return eventstore.WriteResult{}, fmt.Errorf("copy %q from the old storage: %w", stream, err)
	}
	return j.to.Append(ctx, stream, expected, events)
}

// copy migrates a stream's remaining events from the old storage to the new one. Several programs can do this
// concurrently, because the event IDs and the expected version ensure that each event is stored only once.
func (j joined) copy(ctx context.Context, stream string) error {
	for first := true; ; first = false {
		older, sources, err := locate(ctx, j.from, stream)
		if err != nil {
			return err
		}
		copied, err := j.to.ReadPage(ctx, stream, max(older.Last, 0), 1)
		if err != nil {
			return err
		}
		if err := j.checkLast(ctx, stream, copied, older); err != nil {
			return err
		}
		switch {
		case older.Last < 0 && copied.Last < 0:
			return copyMetadata(ctx, j.to, stream, sources) // a stream without events can have an access list too
		case copied.Last >= older.Last:
			return nil
		}

		rest, err := j.from.ReadPage(ctx, stream, copied.Last+1, engine.PageSize)
		if err != nil {
			return err
		}
		if findEvent(rest, copied.Last+1) == nil {
			return fmt.Errorf("%w: event %d is missing", ErrTruncated, copied.Last+1)
		}
		if first {
			if err := copyMetadata(ctx, j.to, stream, sources); err != nil {
				return err
			}
		}

		var events []eventstore.EventData
		for _, e := range rest.Events {
			o := e.Original()
			events = append(events, eventstore.EventData{ID: o.ID, Type: o.Type, JSON: o.JSON, Data: o.Data, Metadata: o.Metadata})
		}
		_, err = j.to.Append(ctx, stream, eventstore.ExpectedVersion(copied.Last), streamcopy.Batch(events))
		if err != nil && !engine.IsConflict(err) {
			return err
		}
	}
}

// checkLast verifies that both storages agree on the last event that they have in common.
func (j joined) checkLast(ctx context.Context, stream string, newer, older eventstore.Page) error {
	number := min(newer.Last, older.Last) // any page of a stream reports the stream's last event number
	if number < 0 {
		return nil
	}

	to, err := readEvent(ctx, j.to, stream, number, newer)
	if err != nil {
		return err
	}
	from, err := readEvent(ctx, j.from, stream, number, older)
	switch {
	case err != nil:
		return err
	case to != nil && from != nil:
		return checkSame(to, from)
	case older.Last > newer.Last:
		return fmt.Errorf("%w: the old storage has more events in %q, but event %d, which precedes them, cannot be compared",
			ErrTruncated, stream, number)
	}
	// We cannot compare, because one storage has deleted the event. That is harmless here. The comparison only guards
	// against copying events onto a different history, and the old storage has no further events to copy.
	return nil
}

func checkSame(to, from *eventstore.Event) error {
	if to.ID != from.ID {
		return fmt.Errorf("event %d of %q differs between the two storages: stop the program that still writes only to the old one",
			from.Number, from.Stream)
	}
	return nil
}

// readEvent returns the event with the given number, or nil if it was deleted.
func readEvent(ctx context.Context, storage Storage, stream string, number int64, known eventstore.Page) (*eventstore.Event, error) {
	if e := findEvent(known, number); e != nil {
		return e, nil
	}
	page, err := storage.ReadPage(ctx, stream, number, 1)
	return findEvent(page, number), err
}

func findEvent(page eventstore.Page, number int64) *eventstore.Event {
	for _, e := range page.Events {
		if e.Original().Number == number {
			return e.Original()
		}
	}
	return nil
}

func (j joined) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	if l := locatorOf(ctx); l != nil {
		l.add(j, stream, count)
	}

	page, err := j.to.ReadPage(ctx, stream, from, count)
	if err != nil {
		return page, err
	}

	// Continue in the old storage where the new one ends, in case some events have not been copied yet.
	missing := max(from, page.Last+1)
	older, err := j.from.ReadPage(ctx, stream, missing, max(count-len(page.Events), 1))
	if err != nil {
		return eventstore.Page{Last: -1}, err
	}
	if err := j.checkLast(ctx, stream, page, older); err != nil {
		return eventstore.Page{Last: -1}, err
	}

	if older.Last <= page.Last {
		return page, nil
	}
	if page.End && len(page.Events) < count {
		older.Events = append(slices.Clip(page.Events), older.Events...)
		return older, nil
	}
	if page.End {
		page.End = false
		page.Next = eventstore.At(missing)
	}
	page.Last = older.Last
	return page, nil
}

func (j joined) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for e, err := range untilDone(ctx, engine.Events(ctx, j, stream, from)) {
			if !yield(e, err) || err != nil {
				return
			}
			from = e.Original().Number + 1
		}

		compared := false
		// Remove from ctx the ID of the caller's last event. Otherwise the new storage would look for that event and
		// report it as lost, although it may just not have been copied from the old storage yet.
		unloaded := lastLoaded{}.in(ctx)
		for e, err := range j.to.Follow(unloaded, stream, from) {
			// When the first new event arrives, check that the old and the new storage still agree. Say we read event 5
			// from the old one. While we waited, someone may have written a different event 5 to the new one.
			if err == nil && !compared {
				compared = true
				if _, err = j.ReadPage(ctx, stream, from, 1); err != nil { // reading compares the two storages
					e = eventstore.ResolvedEvent{}
				}
			}
			if !yield(e, err) || err != nil {
				return
			}
		}
	}
}

func (j joined) TruncateBefore(ctx context.Context, stream string, number int64) error {
	if err := j.copy(ctx, stream); err != nil {
		return err
	}
	return j.to.TruncateBefore(ctx, stream, number)
}
