package history

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// ErrTruncated is subscription.ErrTruncated.
var ErrTruncated = errors.New("events were removed before they were read")

// Gap is a range of events that a reader needs, and that its stream no longer has. As an error it matches ErrTruncated
// and names the events. The ways out differ from reader to reader, so each adds its own.
type Gap struct{ First, Last int64 }

// GapBefore returns the events that a reader would miss if it went from a checkpoint to the event with the number next,
// or nil. Start asks for the first event that exists, so it has no gap, and neither has a position in $all.
func GapBefore(from eventstore.Checkpoint, next int64) *Gap {
	_, isNumber := from.Number()
	first := ordering.NextNumber(from)
	if !isNumber || next <= first {
		return nil
	}
	return &Gap{First: first, Last: next - 1}
}

// GapIn returns the Gap that err wraps, or nil.
func GapIn(err error) (gap *Gap) {
	errors.As(err, &gap)
	return gap
}

// GapAt asks the server whether the event at a checkpoint is removed, and returns nil if not. Over TCP, the result can
// end before the last event that has expired.
func (s Stream) GapAt(ctx context.Context, at eventstore.Checkpoint) (*Gap, error) {
	if _, isNumber := at.Number(); !isNumber {
		return nil, nil //nolint:nilnil // no gap
	}

	page, err := s.Client.ReadPage(ctx, s.Name, at, 1, s.options(eventstore.RawLinks())...)
	if err != nil && !errors.Is(err, eventstore.ErrStreamNotFound) {
		return nil, err
	}
	return GapAtStartOf(&page, at), nil
}

// GapAtStartOf returns the events that are missing at the start of a page, which was read from this checkpoint.
func GapAtStartOf(page *eventstore.Page, from eventstore.Checkpoint) *Gap {
	next := page.Last + 1
	if number, isNumber := page.Next.Number(); isNumber && !page.End {
		next = min(next, number)
	}
	if len(page.Events) > 0 {
		next = page.Events[0].Original().Number
	}
	return GapBefore(from, next)
}

// Next returns the checkpoint at the first event after the gap.
func (g *Gap) Next() eventstore.Checkpoint { return eventstore.At(g.Last + 1) }

func (g *Gap) Error() string {
	events := fmt.Sprintf("the events %d to %d", g.First, g.Last)
	if g.First == g.Last {
		events = fmt.Sprintf("event %d", g.First)
	}
	return fmt.Sprintf("%v: $maxAge, $maxCount, a truncation or a delete has removed %s", ErrTruncated, events)
}

func (*Gap) Unwrap() error { return ErrTruncated }
