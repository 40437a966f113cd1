package transfer

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/move/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// This file finds the places of readers whose handled events are known, as those in an export file are.

// columns numbers the names in the Handled of several readers.
type columns map[string]int

// reader is a Handled in 8 bytes for each stream.
type reader struct {
	next  []int64 // for each column, one more than its number in Handled
	links map[string]bool
}

func (r *reader) add(names columns, h *Handled) {
	for name, last := range h.Streams {
		i, known := names[name]
		if !known {
			i = len(names)
			names[name] = i
		}
		if i >= len(r.next) {
			r.next = append(r.next, make([]int64, i+1-len(r.next))...)
		}
		r.next[i] = max(r.next[i], last+1)
	}
	if r.links == nil {
		r.links = make(map[string]bool)
	}
	maps.Copy(r.links, h.Links)
}

// has is Handled.has. column is that of the stream of the mark, or -1.
func (r *reader) has(m mark, column int) bool {
	return column >= 0 && column < len(r.next) && r.next[column] > 0 && m.within(r.next[column]-1) || m.link != "" && r.links[m.link]
}

// lacking returns the last handled event of each stream, if it is not among those that were seen.
func (r *reader) lacking(names columns, seen *Handled) (marks []mark) {
	for name, i := range names {
		if i < len(r.next) && r.next[i] > 0 && r.next[i] <= hardDelete {
			if m := (mark{stream: name, number: r.next[i] - 1}); m.isEvent() && !seen.has(m) {
				marks = append(marks, m)
			}
		}
	}
	return marks
}

// hopes reports whether a handled delete or link of an application is not among those that were seen.
func (r *reader) hopes(names columns, seen *marker) bool {
	for name, i := range names {
		if m := (mark{stream: name}); (m.isDelete() || strings.HasPrefix(name, scope.CategoryPrefix)) && i < len(r.next) && r.next[i] > 0 {
			if m.number = r.next[i] - 1; !seen.has(m) {
				return true
			}
		}
	}
	for id := range r.links {
		if !seen.Links[id] && seen.linksTo[id] == 0 {
			return true
		}
	}
	return false
}

// placing is the search for the place of a reader.
type placing struct {
	*reader

	place   Place
	found   bool // an event that is not handled follows the place
	foreign bool // such an event is not known to be in the order of the source
}

// search finds the first event of a stream that each of some readers has not handled. It reads the stream once.
type search struct {
	target  *cursor
	seen    *marker
	names   columns
	order   *sourceOrder // nil if the order of the target is not known
	plan    *plan        // nil if there is no run
	readers []placing
}

func (s Server) search(selection *scope.Selection, stream string, names columns, readers ...*reader) *search {
	x := &search{target: s.cursor(stream, eventstore.Start), seen: newMarker(selection), names: names}
	for _, r := range readers {
		x.readers = append(x.readers, placing{reader: r})
	}
	return x
}

// readOn reads the events that the stream has got since the last call.
func (x *search) readOn(ctx context.Context) error {
	_, err := x.target.each(ctx, func(e *eventstore.ResolvedEvent) bool {
		m, at := x.seen.next(e), e.Checkpoint()
		column, known := x.names[m.column()]
		if !known {
			column = -1
		}
		matters, inOrder, proves := m.matters() && !x.plan.outdated(e, m), x.order.has(m), x.order.proves(m)
		for i := range x.readers {
			r := &x.readers[i]
			switch handled := matters && r.has(m, column); {
			case matters && !handled:
				r.found, r.foreign = true, r.foreign || !inOrder
			case !r.found, handled && proves && !r.foreign:
				r.place, r.found = Place{Checkpoint: at}, false
			case handled:
				r.place.Repeated++
			}
		}
		return true
	})
	return err
}

// settle reads on while the stream ends at the place of a reader and lacks one of its deletes or links: see linger.
func (x *search) settle(ctx context.Context, inUse bool) error {
	hopes := func(r placing) bool { return !r.found && r.hopes(x.names, x.seen) }
	if x.target.stream == eventstore.AllStreams || !slices.ContainsFunc(x.readers, hopes) {
		return nil
	}
	return x.target.server.linger(ctx, x.target.stream, inUse, func() (bool, error) {
		err := x.readOn(ctx)
		return !slices.ContainsFunc(x.readers, hopes), err
	})
}

// sourceOrder is a run that has written events in the order of the source. A projection of the source can have skipped links,
// or lost them to a truncation, while the target has them. A reader has passed them if it has handled a later event.
type sourceOrder plan

// orderIn returns the order of the stream of a projection in the sink, or nil if it may differ from that in the source.
func (p *plan) orderIn(stream string) *sourceOrder {
	if p.Unordered || p.AcceptOrder || p.InUse || stream == eventstore.AllStreams {
		return nil
	}
	return (*sourceOrder)(p)
}

// has reports whether a link has the same place as in the source.
func (o *sourceOrder) has(m mark) bool {
	if o == nil {
		return false
	}
	s := o.byName[strings.TrimPrefix(m.stream, streammeta.Prefix)]
	return s != nil && s.known
}

// proves reports whether a reader that has handled a link has passed all links before it.
func (o *sourceOrder) proves(m mark) bool { return o != nil && (*plan)(o).copies(m) }

// copies reports whether the mark is that of an event which the sink has, or gets in this round.
func (p *plan) copies(m mark) bool {
	s := p.byName[m.stream]
	return m.isEvent() && s != nil && s.known && s.err == nil && s.first <= m.number && m.number <= s.from.last
}

// outdated reports whether an event in $all of the sink is from an earlier run, and a new copy would not have it. A scavenge
// may have removed it from the source, so that no checkpoint shows it as handled. A reader does not stop for it.
func (p *plan) outdated(e *eventstore.ResolvedEvent, m mark) bool {
	if p == nil || !e.All {
		return false
	}
	switch s := p.byName[strings.TrimPrefix(m.stream, streammeta.Prefix)]; {
	case s == nil || !s.known || p.moved(s):
		return false
	case m.isDelete():
		return m.number != hardDelete && (s.from.hard || m.number < s.from.last+2)
	default:
		return s.from.hard || m.number < s.first
	}
}
