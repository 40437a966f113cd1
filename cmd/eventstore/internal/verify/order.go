package verify

import (
	"context"
	"hash/maphash"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// The order of $all is that of the shared events: those that both servers show in their streams. Fillers, metadata and hidden
// events are in other places, or only in one log.

// event names a shared event.
type event struct {
	stream *stream
	number int64
}

func (e event) String() string { return quote(itoa(e.number) + "@" + e.stream.name) }

// shared returns the shared event for an event of a log. Its stream is nil if there is none.
func (v *Verifier) shared(e *eventstore.Event) event {
	s := v.byName[e.Stream]
	if s == nil || !s.has(e.Number) || e.Number > min(s.in[source].last, s.in[target].last) || s.twice[e.Number] {
		return event{}
	}
	return event{s, e.Number}
}

// cut is a place in both logs with the same shared events before it. In an ordered copy, each gap between two shared events
// is one. To compare the positions of a group, it is enough to read the logs between two cuts.
type cut struct {
	before, after [2]eventstore.Position // of the last shared event before the cut, and of the first one after it
}

// cutEvery is how many bytes of a log are between two cuts that are kept, at least.
const cutEvery = 64 << 10

// order is the state of the comparison of the logs.
type order struct {
	read    [2]eventstore.Position // the logs are compared up to here
	last    [2]eventstore.Position // of the last shared event
	cuts    []cut
	problem *problem
}

func newOrder() order {
	start := [2]eventstore.Position{beforeLog, beforeLog}
	return order{read: start, last: start}
}

// addCut records the cut before the next shared events, unless the last one is near.
func (o *order) addCut(next [2]eventstore.Position) {
	if n := len(o.cuts); n > 0 {
		if near := o.cuts[n-1].after; next[source].Commit-near[source].Commit < cutEvery && next[target].Commit-near[target].Commit < cutEvery {
			return
		}
	}
	o.cuts = append(o.cuts, cut{o.last, next})
}

// walk reads the shared events of a log.
type walk struct {
	*cursor

	event    event // the head. Its stream is nil at the end
	position eventstore.Position
	count    int64             // how many are before the head
	deletes  map[*stream]int64 // the count at the delete of each deleted stream
}

// advance moves to the next shared event.
func (w *walk) advance(ctx context.Context, v *Verifier) error {
	for {
		r, err := w.head(ctx)
		if r == nil {
			w.event = event{}
			return err
		}
		w.take()
		w.event, w.position = v.shared(r.Event), r.Position
		if w.event.stream != nil {
			return nil
		}
		if s := v.byName[strings.TrimPrefix(r.Event.Stream, streammeta.Prefix)]; s != nil && s.in[w.side.index].deleted == r.Position.Commit {
			w.deletes[s] = w.count
		}
	}
}

// compareOrder compares the parts of the logs that were read since its last call, and records cuts.
func (v *Verifier) compareOrder(ctx context.Context) error {
	o := &v.order
	if v.to.blind || v.Unordered && !v.Groups {
		return nil
	}
	var walks [2]*walk
	for i, d := range []*side{v.from, v.to} {
		walks[i] = &walk{cursor: d.openLog(o.read[i], d.read, v.Select.Filter()), deletes: make(map[*stream]int64)}
		defer walks[i].close()
	}
	start := o.read[source].Commit
	o.read = [2]eventstore.Position{v.from.read, v.to.read}
	if err := parallel.Each(ctx, 2, walks[:], func(ctx context.Context, w *walk) error { return w.advance(ctx, v) }); err != nil {
		return err
	}
	from, to := walks[source], walks[target]
	var imbalance uint64 // the sum of the hashes of the events of the source so far, less that of the target
	for from.event.stream != nil || to.event.stream != nil {
		if from.event != to.event && !v.Unordered && o.problem == nil {
			if err := v.checkMismatch(ctx, from, to); err != nil {
				return err
			}
			continue
		}
		if imbalance == 0 && from.event.stream != nil && to.event.stream != nil {
			o.addCut([2]eventstore.Position{from.position, to.position})
		}
		if from.event != to.event {
			imbalance += maphash.Comparable(seed, from.event) - maphash.Comparable(seed, to.event)
		}
		v.show(startOfOrder, endOfRound, from.position.Commit-start, v.from.read.Commit-start)
		for i, w := range walks {
			if w.event.stream != nil {
				o.last[i] = w.position
				w.count++
				if err := w.advance(ctx, v); err != nil {
					return err
				}
			}
		}
	}
	for s, want := range from.deletes {
		if to.deletes[s] > want && !v.Unordered && o.problem == nil {
			v.notes.Add(noteLateDelete, quote(s.name))
		}
	}
	return nil
}

// checkMismatch handles different heads. Either one of them was hidden and scavenged after its stream was compared, or the
// order differs.
func (v *Verifier) checkMismatch(ctx context.Context, from, to *walk) error {
	for _, pair := range [][2]*walk{{from, to}, {to, from}} {
		w, e := pair[0], pair[0].event
		if e.stream == nil {
			continue
		}
		shown, err := pair[1].side.shows(ctx, e.stream.name, e.number)
		if err != nil {
			return err
		}
		if !shown {
			e.stream.first = max(e.stream.first, e.number+1)
			return w.advance(ctx, v)
		}
	}
	const advice = "; if no reader needs the order, pass --accept order"
	switch {
	case from.event.stream == nil:
		v.order.problem = differs("only the target's log has %v at %v"+advice, to.event, to.position)
	case to.event.stream == nil:
		v.order.problem = differs("only the source's log has %v at %v"+advice, from.event, from.position)
	default:
		v.order.problem = differs("the order differs: at %v the target has %v, where the source has %v"+advice, to.position, to.event, from.event)
	}
	return nil
}
