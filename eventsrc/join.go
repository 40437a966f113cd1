package eventsrc

import (
	"context"
	"fmt"
	"iter"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/move/transfer"
)

// Join returns a storage for moving streams from an old storage to a new one while programs run. Reads return the events of
// both. New events are stored only in the new storage. Before Join stores the first new event of a stream, it copies the
// old events of this stream to the new storage, with their ids and numbers. The old storage does not change.
//
// Stop the programs that write to the old storage alone before you start the first one with Join. Otherwise an event can get
// the same number as another one in the new storage. Each read and each write compares the last event that both storages
// have, and returns an error if it differs. A copied event has the time at which it was copied.
//
// Between two storages of On, the metadata of a stream is copied before its events, so it keeps its access list and its
// retention. Values that the new stream has already stay. Other storages have no metadata. Join does not move a stream with
// an access list, MaxAge or MaxCount to them: the error matches errors.ErrUnsupported.
//
// Join cannot write to a stream whose first events were deleted in the old storage: that gives ErrTruncated. Between two
// servers, it can after CopyStreams has copied the stream.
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
	for first := true; ; first = false {
		older, err := j.from.ReadPage(ctx, stream, 0, 1)
		if err != nil {
			return err
		}
		copied, err := j.to.ReadPage(ctx, stream, max(older.Last, 0), 1)
		if err == nil {
			err = j.checkLast(ctx, stream, copied, older)
		}
		switch {
		case err != nil:
			return err
		case older.Last < 0 && copied.Last < 0:
			return j.copyMetadata(ctx, stream) // a stream without events can have an access list too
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
			if err := j.copyMetadata(ctx, stream); err != nil {
				return err
			}
		}
		var events []eventstore.EventData
		for _, e := range rest.Events {
			o := e.Original()
			events = append(events, eventstore.EventData{ID: o.ID, Type: o.Type, JSON: o.JSON, Data: o.Data, Metadata: o.Metadata})
		}
		if _, err := j.to.Append(ctx, stream, eventstore.ExpectedVersion(copied.Last), transfer.Batch(events)); err != nil && !engine.IsConflict(err) {
			return err
		}
	}
}

// checkLast compares the last event that both storages have. newer and older are any pages of the stream from them.
func (j joined) checkLast(ctx context.Context, stream string, newer, older eventstore.Page) error {
	number := min(newer.Last, older.Last)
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
		return fmt.Errorf("%w: the old storage has further events of %q, but the event %d before them cannot be compared", ErrTruncated, stream, number)
	}
	return nil // the stream was moved, and truncated afterwards
}

// checkSame compares two events with the same number.
func checkSame(to, from *eventstore.Event) error {
	if to.ID != from.ID {
		return fmt.Errorf("the event %d of %q differs in both storages: a program still writes to the old one only: stop it", from.Number, from.Stream)
	}
	return nil
}

// readEvent returns the event with a number, or nil if it was deleted. It reads only if the known page does not have it.
func readEvent(ctx context.Context, storage Storage, stream string, number int64, known eventstore.Page) (*eventstore.Event, error) {
	if e := findEvent(known, number); e != nil {
		return e, nil
	}
	page, err := storage.ReadPage(ctx, stream, number, 1)
	return findEvent(page, number), err
}

// findEvent returns the event of a page that has a number, or nil.
func findEvent(page eventstore.Page, number int64) *eventstore.Event {
	for _, e := range page.Events {
		if e.Original().Number == number {
			return e.Original()
		}
	}
	return nil
}

func (j joined) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	page, err := j.to.ReadPage(ctx, stream, from, count)
	if err != nil {
		return page, err
	}
	missing := max(from, page.Last+1) // the first event that may be in the old storage only
	older, err := j.from.ReadPage(ctx, stream, missing, max(count-len(page.Events), 1))
	if err == nil {
		err = j.checkLast(ctx, stream, page, older)
	}
	if err != nil {
		return eventstore.Page{Last: -1}, err
	}
	if older.Last <= page.Last {
		return page, nil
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
		compared := false
		for e, err := range j.to.Follow(ctx, stream, from) {
			if err == nil && !compared { // the new storage may have got other events than those that were read from the old one
				compared = true
				if _, err = j.ReadPage(ctx, stream, from, 1); err != nil {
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
