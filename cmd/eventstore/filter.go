package main

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/goeventstore/eventstore"
)

// filters has the flags that select events.
type filters struct {
	FilterType   []string `placeholder:"PREFIX" help:"Only events whose type begins with PREFIX. Can be used several times."`
	FilterStream []string `placeholder:"PREFIX" help:"Only events whose stream begins with PREFIX. Needs '$$all'. Can be used several times."`
}

func (f *filters) checkFilters(stream string) error {
	switch {
	case len(f.FilterType) > 0 && len(f.FilterStream) > 0:
		return errors.New("--filter-type and --filter-stream cannot be used together")
	case len(f.FilterStream) > 0 && stream != eventstore.AllStreams:
		return fmt.Errorf("--filter-stream needs the stream %s, got %s", eventstore.AllStreams, stream)
	}
	return nil
}

// filter returns the filter of the flags. It is zero without them.
func (f *filters) filter() eventstore.Filter {
	switch {
	case len(f.FilterType) > 0:
		return eventstore.EventTypePrefix(f.FilterType...)
	case len(f.FilterStream) > 0:
		return eventstore.StreamPrefix(f.FilterStream...)
	}
	return eventstore.Filter{}
}

// events reads at most count events that match the filter. A count of 0 is no limit.
func (f *filters) events(
	ctx context.Context, c *eventstore.Client, stream string, from eventstore.Checkpoint, count int64, opts ...eventstore.ReadOption,
) iter.Seq2[eventstore.ResolvedEvent, error] {
	filter := f.filter()
	if filter.IsZero() || stream == eventstore.AllStreams {
		if !filter.IsZero() {
			opts = append(opts, filter)
		}
		if count > 0 {
			opts = append(opts, eventstore.Limit(count))
		}
		return c.ReadStream(ctx, stream, from, opts...)
	}
	return func(yield func(eventstore.ResolvedEvent, error) bool) { // servers do not filter a single stream
		left := count
		for e, err := range c.ReadStream(ctx, stream, from, opts...) {
			if err == nil && !filter.Match(printedEvent(&e)) {
				continue
			}
			if left--; !yield(e, err) || left == 0 {
				return
			}
		}
	}
}
