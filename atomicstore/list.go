package atomicstore

import (
	"log/slog"
	"slices"
	"sort"
	"sync/atomic"
	"unsafe"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/guard"
	"github.com/goeventstore/eventstore/internal/base/box"
	"github.com/goeventstore/eventstore/typed"
)

// events is the state of a Store: an immutable list of a stream's events. Lists share their backing arrays where
// possible, so that adding an event rarely copies the earlier ones.
type events[E any] struct {
	list []typed.Event[E]
	// layouts says for each event how to copy its value. It ends at the last value that has a map, a slice or a
	// pointer.
	layouts []*guard.Layout
	used    *atomic.Int64 // how much of list's backing array is in use; shared by all lists on that array
}

// addToList returns the fold function of a Store. It returns a refusal if it cannot examine an event.
func addToList[E any](cfg Config[E]) folder {
	return func(state any, e typed.Event[any], from engine.Origin) any {
		next := box.Open[events[E]](state).with(engine.EventOf[E](e))
		if cfg.Immutable || !guard.HasReferences(e.Value) {
			return next
		}

		layout, err := guard.LayoutOf(e.Value, from.DecodeAgain(e.ResolvedEvent))
		if err != nil {
			return refusal{err}
		}
		next.layouts = append(next.layouts, make([]*guard.Layout, len(next.list)-len(next.layouts))...)
		next.layouts[len(next.list)-1] = layout
		return next
	}
}

func (s events[E]) with(e typed.Event[E]) events[E] {
	// Copies of s share a backing array. If another copy has already filled the next element, we need a new array.
	if n := int64(len(s.list)); s.used == nil || !s.used.CompareAndSwap(n, n+1) {
		s.list = slices.Clip(s.list)
		s.layouts = slices.Clip(s.layouts)
		s.used = new(atomic.Int64)
		s.used.Store(n + 1)
	}

	s.list = append(s.list, e)
	return s
}

// undo lets s be appended to again without a copy, by releasing the slice capacity that a failed write (after) used.
func (s events[E]) undo(after events[E]) {
	if s.used != nil && s.used == after.used {
		s.used.CompareAndSwap(int64(len(after.list)), int64(len(s.list)))
	}
}

// own returns the events from an index on, as the program gets them. Without a warning, they are not copied.
func (s events[E]) own(first int, warning *guard.Warning) []typed.Event[E] {
	if warning == nil {
		return slices.Clip(s.list[first:])
	}

	list := slices.Clip(slices.Clone(s.list[first:]))
	total := guard.Cost(len(list)) * guard.Cost(unsafe.Sizeof(list[0]))
	for i := first; i < min(len(s.list), len(s.layouts)); i++ {
		value, cost := s.layouts[i].Copy(s.list[i].Value)
		list[i-first].Value = box.Open[E](value)
		total += cost
	}
	warning.Note(total)
	return list
}

// before returns how many events in the list have a number below the given number.
func (s events[E]) before(number int64) int {
	return sort.Search(len(s.list), func(i int) bool { return s.list[i].Original().Number >= number })
}

func warningOfLists(client *eventstore.Client, category string) *guard.Warning {
	return &guard.Warning{Warn: func() {
		client.Logger().Warn("the events of a store are expensive to copy: set Config.Immutable, "+
			"or use NewFolded, with Clone if its state is large", slog.String("category", category))
	}}
}
