package transfer

import (
	"context"
	"slices"
	"sort"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// translator translates the checkpoints of all groups on $all, or on the stream of one projection.
//
// It reads the stream once on both servers, as a reader would that handles some hundred events of the source at a time. After
// each step, it records the checkpoints of this reader on both sides as an anchor. For a checkpoint between two anchors, only
// the events between them are in question, so a translation reads only these. Each round adds the anchors for its events.
type translator struct {
	p              *plan
	from           *serverSource
	source, target *cursor
	handled, seen  *marker          // the events that the two cursors have passed
	awaited        map[string]int64 // handled events that the target must show before the last anchor is final
	hoped          []mark           // handled deletes and links since the anchor before it: see linger
	anchors        []anchor

	places map[eventstore.Checkpoint]Place // of the last call of translate
}

// anchor is the checkpoint of a reader on both sides.
type anchor struct {
	source, target eventstore.Checkpoint
	repeats        bool // handled events follow target
}

// anchorEvery is how many events of the source are between two anchors at most.
const anchorEvery = 512

func newTranslator(p *plan, to Server, from *serverSource, stream string) *translator {
	return &translator{
		p: p, from: from, source: from.cursor(stream, eventstore.Start), target: to.cursor(stream, eventstore.Start),
		handled: newMarker(&p.Select), seen: newMarker(&p.Select), awaited: make(map[string]int64), anchors: make([]anchor, 1),
	}
}

// sweep adds anchors up to the last of some checkpoints, or with whole up to the end of the round. It returns errBehind if the
// projection of the target has not got so far. The next call continues.
func (x *translator) sweep(ctx context.Context, stops []eventstore.Checkpoint, whole bool) error {
	stops = slices.SortedFunc(slices.Values(stops), func(a, b eventstore.Checkpoint) int {
		order, _ := a.Compare(b)
		return order
	})
	x.source.resume()
	for x.target.resume(); ; {
		if err := x.settle(ctx); err != nil {
			return err
		}
		if err := x.settleHoped(ctx); err != nil {
			return err
		}
		for len(stops) > 0 && !ordering.Before(x.source.at, stops[0]) {
			stops = stops[1:]
		}
		if len(stops) == 0 && !whole {
			return nil
		}
		if grown, err := x.extend(ctx, stops); err != nil || !grown {
			return err
		}
	}
}

// extend handles the next events of the source, and adds an anchor after them. It ends at the first stop, so that this needs
// no further reads.
func (x *translator) extend(ctx context.Context, stops []eventstore.Checkpoint) (grown bool, err error) {
	count, ordered := 0, x.p.orderIn(x.source.stream) != nil
	_, err = x.source.each(ctx, func(e *eventstore.ResolvedEvent) bool {
		for count == 0 && len(stops) > 0 && passed(e, stops[0]) {
			stops = stops[1:]
		}
		if at, _, _ := origin(e); count == anchorEvery || len(stops) > 0 && passed(e, stops[0]) || at.Compare(x.p.upTo) > 0 {
			return false
		}
		count++
		m := x.handled.peek(e)
		if x.from.isCut(x.p, e, m) {
			return true
		}
		if x.handled.add(m); x.p.copies(m) && !x.seen.has(m) {
			if ordered { // the last one is enough, and the target may have truncated the others
				clear(x.awaited)
			}
			x.awaited[m.stream] = m.number
		} else if m.matters() && !m.isEvent() && !e.All {
			x.hoped = append(x.hoped, m)
		}
		return true
	})
	if count > 0 {
		x.anchors = append(x.anchors, anchor{source: x.source.at, target: x.target.at})
		x.p.Progress.Step().Events.Add(int64(count))
	}
	return count > 0, err
}

// settle moves the last anchor to the first event of the target that is not handled.
func (x *translator) settle(ctx context.Context) error {
	for skip := eventstore.Start; ; {
		ended, err := x.target.each(ctx, func(e *eventstore.ResolvedEvent) bool {
			m := x.seen.peek(e)
			if m.matters() && !x.handled.has(m) && passed(e, skip) && !x.p.outdated(e, m) {
				return false
			}
			x.seen.add(m)
			if last, ok := x.awaited[m.stream]; ok && m.link == "" && m.number >= last {
				delete(x.awaited, m.stream)
			}
			return true
		})
		last := &x.anchors[len(x.anchors)-1]
		if last.target, last.repeats = x.target.at, len(x.awaited) > 0; err != nil || !last.repeats {
			return err
		}
		if !ended {
			if skip, ended, err = x.lookAhead(ctx); !skip.IsStart() {
				continue
			}
		}
		for name, number := range x.awaited {
			if m := (mark{stream: name, number: number}); ended && x.p.copies(m) {
				return behind(x.target.stream, m)
			}
		}
		return err
	}
}

// settleHoped settles again while the target ends at the last anchor and lacks a delete or a link.
func (x *translator) settleHoped(ctx context.Context) error {
	defer func() { x.hoped = nil }()
	done := func() bool {
		x.hoped = slices.DeleteFunc(x.hoped, x.seen.has)
		return len(x.hoped) == 0 || len(x.target.page) > 0
	}
	if done() {
		return nil
	}
	return x.target.server.linger(ctx, x.target.stream, x.p.InUse, func() (bool, error) {
		err := x.settle(ctx)
		return done(), err
	})
}

// lookAhead is for an ordered copy whose next link is not handled, although a handled one has not come yet. So one of the two
// projections has skipped a link. If it was that of the source, lookAhead returns the checkpoint after the next handled link.
// It reports whether it has reached the end of the target without an answer.
func (x *translator) lookAhead(ctx context.Context) (skip eventstore.Checkpoint, ended bool, err error) {
	order := x.p.orderIn(x.target.stream)
	if order == nil {
		return skip, false, nil
	}
	source, target, later := *x.source, *x.target, make(map[mark]bool)
	if _, err := source.each(ctx, func(e *eventstore.ResolvedEvent) bool {
		later[x.handled.peek(e)] = true
		return len(later) < anchorEvery
	}); err != nil {
		return skip, false, err
	}
	ended, err = target.each(ctx, func(e *eventstore.ResolvedEvent) bool {
		m := x.seen.peek(e)
		switch proves := order.proves(m); {
		case proves && x.handled.has(m):
			skip = e.Checkpoint()
		case proves && later[m]:
			clear(x.awaited)
			x.anchors[len(x.anchors)-1].repeats = false
		default:
			return !m.matters() || order.has(m)
		}
		return false
	})
	return skip, ended, err
}

// anchorBefore returns the number of the last anchor that is not after a checkpoint of the source.
func (x *translator) anchorBefore(at eventstore.Checkpoint) int {
	return sort.Search(len(x.anchors), func(i int) bool { return ordering.Before(at, x.anchors[i].source) }) - 1
}

// translate sets places for some checkpoints that sweep has reached. Repeated says only whether there are such events.
func (x *translator) translate(ctx context.Context, stops []eventstore.Checkpoint) error {
	places := make(map[eventstore.Checkpoint]Place, len(stops))
	var open []eventstore.Checkpoint
	for _, at := range stops {
		i := x.anchorBefore(at)
		if _, twice := places[at]; twice {
			continue
		}
		if a := &x.anchors[i]; len(x.anchors) == 1 && at.Exclusive() { // the source hides all links that were handled
			places[at] = Place{a.target, 1}
		} else if i == len(x.anchors)-1 || a.source == at {
			places[at] = a.place()
		} else if known, ok := x.places[at]; ok {
			places[at] = known
		} else {
			places[at], open = Place{}, append(open, at)
		}
	}
	found := make([]Place, len(open))
	err := eachIndex(ctx, len(open), func(ctx context.Context, i int) (err error) {
		found[i], err = x.between(ctx, open[i])
		return err
	})
	if err != nil {
		return err
	}
	for i, at := range open {
		places[at] = found[i]
	}
	x.places = places
	return nil
}

func (a *anchor) place() Place {
	if a.repeats {
		return Place{a.target, 1}
	}
	return Place{Checkpoint: a.target}
}

// between translates a checkpoint between two anchors. The target has the first event that is not handled between them too.
func (x *translator) between(ctx context.Context, at eventstore.Checkpoint) (Place, error) {
	i := x.anchorBefore(at)
	lower, upper := &x.anchors[i], &x.anchors[i+1]
	// Without the events before them, two deletes of a stream have the same mark. If only one of them is handled, the reader
	// gets both.
	k, open := newMarker(&x.p.Select), make(map[mark]bool)
	_, err := x.from.cursor(x.source.stream, lower.source).each(ctx, func(e *eventstore.ResolvedEvent) bool {
		if passed(e, upper.source) {
			return false
		}
		if m := k.peek(e); m.matters() && !x.from.isCut(x.p, e, m) {
			open[m.key()] = passed(e, at)
		}
		return true
	})
	if err != nil {
		return Place{}, err
	}
	place, found := upper.place(), false
	target := x.target.server.cursor(x.target.stream, lower.target)
	_, err = target.each(ctx, func(e *eventstore.ResolvedEvent) bool {
		if passed(e, upper.target) {
			return false
		}
		if isOpen, known := open[k.peek(e).key()]; isOpen && !found {
			place.Checkpoint, found = target.at, true
		} else if found && known && !isOpen {
			place.Repeated = 1
		}
		return !found || place.Repeated == 0
	})
	return place, err
}
