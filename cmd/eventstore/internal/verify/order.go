package verify

import (
	"context"
	"hash/maphash"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// To compare the order of $all on two servers, we look only at events that can be read from their streams on both.
// Other records, such as metadata or expired events, may be in another place or missing even in a correct copy.

// event identifies an event that is readable on both servers.
type event struct {
	stream *stream
	number int64
}

func (e event) String() string { return quote(itoa(e.number) + "@" + e.stream.name) }

// shared returns e's stream and number if both the source and the target server can read e, or else the zero value.
func (v *Verifier) shared(e *eventstore.Event) event {
	s := v.byName[e.Stream]
	if s == nil || !s.has(e.Number) || e.Number > min(s.in[source].last, s.in[target].last) || s.duplicates[e.Number] {
		return event{}
	}
	return event{s, e.Number}
}

// alignment is a pair of matching places in the logs of the source and the target server. Up to there, both logs have
// the same events, though maybe in another order. With these pairs, we can compare a group's checkpoints on
// the two servers without rereading the whole logs.
type alignment struct {
	before, after [2]eventstore.Position // in each server's log, the events just before and after the place
}

// alignmentInterval saves memory. We remember where the two servers' logs match only once per this many bytes of log.
const alignmentInterval = 64 << 10

// order tracks how far we have checked that the source and the target server have their events in the same order.
type order struct {
	read       [2]eventstore.Position // we have compared each log up to this position
	last       [2]eventstore.Position // per server, the position of the last event that both servers have
	alignments []alignment
	problem    *problem
}

func newOrder() order {
	start := [2]eventstore.Position{beforeLog, beforeLog}
	return order{read: start, last: start}
}

// addAlignment remembers that both servers' logs have the same events before the positions in next, one per server. To
// save memory, it does nothing if both positions are close to those that it remembered last.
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
	count    int64             // how many events the walk has yielded before the current one
	deletes  map[*stream]int64 // for each deleted stream, the value of count when the walk reached the delete
}

// advance moves to the next log event that both the source and the target server can read. If it comes across the
// deletion of a stream on the way, it records that in w.deletes.
func (w *walk) advance(ctx context.Context, v *Verifier) error {
	for {
		r, err := w.head(ctx)
		if r == nil {
			w.event = event{}
			return err
		}

		w.take()
		w.event = v.shared(r.Event)
		w.position = r.Position
		if w.event.stream != nil {
			return nil
		}
		if s := v.byName[strings.TrimPrefix(r.Event.Stream, streammeta.Prefix)]; s != nil && s.in[w.side.index].deleted == r.Position.Commit {
			w.deletes[s] = w.count
		}
	}
}

// compareOrder checks that both servers have logged their events in the same order, continuing from the previous call.
// It also saves pairs of matching log positions, which we need later to compare the checkpoints of groups.
func (v *Verifier) compareOrder(ctx context.Context) error {
	o := &v.order
	needsOrder := !v.Unordered || v.Groups
	if v.to.logDenied || !needsOrder {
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

// checkMismatch is called when from and to are at different events. It decides whether the logs really differ in order.
func (v *Verifier) checkMismatch(ctx context.Context, from, to *walk) error {
	// Skip an event if the other server can no longer read it. It may just have expired and been removed from that log.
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
