package consumer

import (
	"context"
	"iter"
	"reflect"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/index"
)

// Index is the secondary index from which a subscription gets its events.
type Index struct {
	Name string // "" if there is none
	// IsOptional says that the filter is an eventstore.Category. Reads do not use its index, and neither do subscriptions
	// on a server without indexes.
	IsOptional bool

	filter eventstore.Filter
}

// IndexOf returns the index that a subscription to a stream uses for a filter. f may be nil.
func IndexOf(stream string, f *eventstore.Filter) Index {
	if f == nil || stream != eventstore.AllStreams {
		return Index{}
	}
	m, _ := f.Message() // nil if the filter is not valid
	if name := index.Of(m); name != "" {
		return Index{Name: name, filter: *f}
	}
	if names := m.GetData(); len(names) == 1 {
		if category := strings.TrimSuffix(names[0], "-"); reflect.DeepEqual(*f, eventstore.Category(category)) {
			return Index{Name: index.OfCategory(category), IsOptional: true, filter: *f}
		}
	}
	return Index{}
}

// IsUserDefined reports whether only the server knows which events belong into the index.
func (x Index) IsUserDefined() bool { return x.Name != "" && index.IsUserDefined(x.Name) }

// InLog returns the events between two checkpoints that the filter selects. It reads the log, so it also returns those that
// the index does not have yet. For a user-defined index, it returns every event that the server may put into it.
func (x Index) InLog(
	ctx context.Context, c *eventstore.Client, from, until eventstore.Checkpoint, opts ...eventstore.ReadOption,
) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		if order, err := from.Compare(until); err == nil && order >= 0 {
			return
		}
		for e, err := range c.ReadAll(ctx, from, append(slices.Clip(opts), x.superset(), eventstore.RawLinks())...) {
			order := 0
			if err == nil {
				order, err = e.Checkpoint().Compare(until)
			}
			switch {
			case err != nil:
				yield(eventstore.ResolvedEvent{}, err)
				return
			case order > 0, Matches(&x.filter, &e) && !yield(e, nil), order == 0:
				return
			}
		}
	}
}

// superset returns an ordinary filter that selects at least the events of the index.
func (x Index) superset() eventstore.Filter {
	if category := index.Category(x.Name); category != "" && !index.IsName(category) {
		return eventstore.StreamPrefix(category) // the index also has the stream whose name has no dash
	}
	if eventType := index.EventType(x.Name); eventType != "" {
		return eventstore.EventTypePrefix(eventType)
	}
	return eventstore.ExcludeSystemEvents()
}
