package dynamostorage

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// TruncateBefore deletes the events before the given number. Their IDs remain in the table, and take about 100 bytes
// per append plus 25 per event.
func (s *Storage) TruncateBefore(ctx context.Context, stream string, number int64) error {
	for next := int64(0); next < number; {
		items, err := s.items(ctx, stream, next, number-1, allItems, false)
		if err != nil {
			return s.opError("truncate", stream, next > 0, err)
		}
		if len(items) == 0 {
			return nil
		}

		for _, it := range items { // oldest first, so that readers never see a gap
			if err := s.truncateItem(ctx, it, number); err != nil {
				return err
			}
			next = it.last() + 1
		}
	}
	return nil
}

// truncateItem deletes the events before the given number from one DynamoDB item, which holds a batch of events.
func (s *Storage) truncateItem(ctx context.Context, it item, number int64) error {
	for it.deleteBefore(number) {
		done, err := s.replace(ctx, "truncate", it)
		if done || err != nil {
			return err
		}
		// The item has changed since we read it, so reread it and try again.
		if it, err = s.itemOf(ctx, it.Stream, it.First); err != nil {
			return s.opError("truncate", it.Stream, true, err)
		}
	}
	return nil
}

// Rewrite replaces an event. Call it through [eventsrc.UnsafeRewrite], which documents the necessary precautions.
func (s *Storage) Rewrite(ctx context.Context, old eventstore.Event, next eventstore.EventData) error {
	changed, err := newEvent(next)
	if err != nil {
		return err
	}

	for attempt := 1; ; attempt++ {
		it, err := s.itemOf(ctx, old.Stream, old.Number)
		if err != nil {
			return s.opError("rewrite", old.Stream, attempt > 1, err)
		}
		stored := it.event(old.Number)
		if stored == nil {
			return eventsrc.ErrOtherEvent
		}

		isOld := eventsrc.IsSameEvent(stored, &old)
		it.Events[old.Number-it.First] = changed
		if attempt > 1 && eventsrc.IsSameEvent(stored, it.event(old.Number)) {
			return nil // an earlier attempt stored the new event, but its reply was lost
		}
		if !isOld {
			return eventsrc.ErrOtherEvent
		}

		if err := it.checkSize(); err != nil {
			return err
		}
		done, err := s.replace(ctx, "rewrite", it)
		if done || err != nil {
			return err
		}
	}
}
