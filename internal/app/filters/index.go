package filters

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/protocol/index"
)

// CategoriesOf returns the names of a filter from eventstore.Category, or nil for any other filter. f may be nil.
func CategoriesOf(f *eventstore.Filter) []string {
	if f == nil || !private.IsCategory(*f) {
		return nil
	}

	m, _ := private.FilterMessage(*f)
	names := m.GetData()
	for i, prefix := range names {
		names[i] = strings.TrimSuffix(prefix, "-")
	}
	return names
}

// Index is a secondary index that a subscription follows.
type Index struct {
	Name string // "" if there is none
}

// IndexOf returns the index that a subscription to a stream follows with a filter. f may be nil.
func IndexOf(stream string, f *eventstore.Filter) Index {
	if f == nil || stream != eventstore.AllStreams {
		return Index{}
	}
	m, _ := private.FilterMessage(*f) // nil if the filter is not valid
	return Index{Name: index.Of(m)}
}

// IsUserDefined reports whether only the server knows which events belong in the index.
func (x Index) IsUserDefined() bool { return x.Name != "" && index.IsUserDefined(x.Name) }

// InLog returns the events between two checkpoints that belong in the index. It reads the log, so it includes events
// that are not indexed yet. For a user-defined index, it returns every event that the server might index.
func (x Index) InLog(
	ctx context.Context, c *eventstore.Client, from, until eventstore.Checkpoint, opts ...eventstore.ReadOption,
) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		if order, err := from.Compare(until); err == nil && order >= 0 {
			return
		}

		for e, err := range c.ReadAll(ctx, from, append(slices.Clip(opts), x.Superset(), eventstore.RawLinks())...) {
			order := 0
			if err == nil {
				order, err = e.Checkpoint().Compare(until)
			}
			if err != nil {
				yield(eventstore.ResolvedEvent{}, err)
				return
			}
			if order > 0 {
				return
			}

			isStopped := index.MayHave(x.Name, e.Original().Stream, e.Original().Type) && !yield(e, nil)
			if isStopped || order == 0 {
				return
			}
		}
	}
}

// Superset returns an ordinary filter that selects at least the events of the index.
func (x Index) Superset() eventstore.Filter {
	if category := index.Category(x.Name); category != "" && !index.IsName(category) {
		// Use the prefix "order", not "order-": besides "order-42", the category's index covers a stream named just
		// "order".
		return eventstore.StreamPrefix(category)
	}
	if eventType := index.EventType(x.Name); eventType != "" {
		return eventstore.EventTypePrefix(eventType)
	}
	return eventstore.ExcludeSystemEvents()
}
