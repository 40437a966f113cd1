package verify

import (
	"context"
	"hash/maphash"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// We compare the order of $all using only shared events, which are the events that are readable in their streams on
// both servers. Fillers, metadata and hidden events may be at different positions, or in only one log.

// event identifies an event that is readable on both servers.
type event struct {
	stream *stream
	number int64
}

func (e event) String() string { return quote(itoa(e.number) + "@" + e.stream.name) }

// shared returns the identity of a log event if the event is readable on both servers, and otherwise the zero value.
func (v *Verifier) shared(e *eventstore.Event) event {
	s := v.byName[e.Stream]
	if s == nil || !s.has(e.Number) || e.Number > min(s.in[source].last, s.in[target].last) || s.duplicates[e.Number] {
		return event{}
	}
	return event{s, e.Number}
}

// alignment is a point at which the two logs line up: both have the same set of shared events before it. If the copy
// preserved the order, every gap between shared events is such a point. To compare a group's positions, we need to read
// only the part of the logs between two of these points.
type alignment struct {
	before, after [2]eventstore.Position // the positions of the shared events on either side, in each log
}

// alignmentInterval is the minimum distance, in bytes of log, between the alignment points that we keep. It limits
// memory use.
const alignmentInterval = 64 << 10

// order holds the state of comparing the event order of the two logs, so that each round can resume it.
type order struct {
	read       [2]eventstore.Position // we have compared each log up to this position
	last       [2]eventstore.Position // the position of the last shared event in each log
	alignments []alignment
	problem    *problem
}

func newOrder() order {
	start := [2]eventstore.Position{beforeLog, beforeLog}
	return order{read: start, last: start}
}

// addAlignment records that the two logs line up just before the positions in next. It skips the point if it is close
// to the previous point in both logs.
func (o *order) addAlignment(next [2]eventstore.Position) {
	if n := len(o.alignments); n > 0 {
		if near := o.alignments[n-1].after; next[source].Commit-near[source].Commit < alignmentInterval && next[target].Commit-near[target].Commit < alignmentInterval {
			return
		}
	}
	o.alignments = append(o.alignments, alignment{o.last, next})
}

// walk iterates over one server's log, yielding only the events that are readable on both servers.
type walk struct {
	*cursor

	event    event // the current event; its stream is nil at the end of the log
	position eventstore.Position
	count    int64             // how many shared events precede the current event
	deletes  map[*stream]int64 // for each deleted stream, how many shared events precede its delete
}

// advance moves to the next event that is readable on both servers, and records any stream deletes that it passes.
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

// compareOrder checks that the new parts of both logs have their events in the same order. It also records points at
// which the logs line up, which we need later to compare the positions of groups.
func (v *Verifier) compareOrder(ctx context.Context) error {
	o := &v.order
	if v.to.logDenied || v.Unordered && !v.Groups {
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
	// imbalance is zero when both logs have yielded the same set of events, in any order. It is the sum of the source's
	// event hashes minus the sum of the target's.
	var imbalance uint64
	for from.event.stream != nil || to.event.stream != nil {
		if from.event != to.event && !v.Unordered && o.problem == nil {
			if err := v.checkMismatch(ctx, from, to); err != nil {
				return err
			}
			continue
		}

		if imbalance == 0 && from.event.stream != nil && to.event.stream != nil {
			o.addAlignment([2]eventstore.Position{from.position, to.position})
		}
		if from.event != to.event {
			imbalance += maphash.Comparable(seed, from.event) - maphash.Comparable(seed, to.event)
		}

		v.updateProgress(startOfOrder, endOfRound, from.position.Commit-start, v.from.read.Commit-start)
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

// checkMismatch handles the case that the two logs have different events next, and decides whether their order differs.
func (v *Verifier) checkMismatch(ctx context.Context, from, to *walk) error {
	// An event may have been hidden and scavenged on one server since we compared its stream. If so, skip it.
	for _, pair := range [][2]*walk{{from, to}, {to, from}} {
		w, e := pair[0], pair[0].event
		if e.stream == nil {
			continue
		}

		shown, err := pair[1].side.isReadable(ctx, e.stream.name, e.number)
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
