package chaos_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// clusterHistory is what the clients of a cluster observed, and the state of the cluster after the run.
type clusterHistory struct {
	history
	ids map[uuid.UUID]string // the labels of the events by their ids
	// final has the labels of the events of each stream after the run.
	final map[string][]string
	// followed has the events that the subscription of each stream delivered, and listened those of its listener.
	followed map[string][]delivered
	listened map[string][]delivered
	beyond   map[string][]delivered     // a listener found its checkpoint past the end or in another history, after this event
	ended    map[string][]delivered     // a subscription found itself in another history, after this event
	handled  map[string]map[string]bool // the labels that the group of each stream has delivered

	// Events that were rolled back. An embedded cluster reports them. For a real cluster, findLostAppends works them
	// out.
	rolledBack   map[string]bool // stream, number and label
	gone         map[string]bool // labels of events that are not stored anywhere else
	leaderChecks int             // how often an idle client had to be connected to the leader
	lost         *lost           // for a real cluster only
}

func newClusterHistory() *clusterHistory {
	return &clusterHistory{
		ids: map[uuid.UUID]string{}, final: map[string][]string{}, followed: map[string][]delivered{}, listened: map[string][]delivered{},
		beyond: map[string][]delivered{}, handled: map[string]map[string]bool{}, rolledBack: map[string]bool{}, gone: map[string]bool{},
		ended: map[string][]delivered{},
	}
}

// delivered is an event that a client received, and the tick at which it did.
type delivered struct {
	number int64
	label  string
	tick   int64
}

// record keeps an event that a client received.
func (h *clusterHistory) record(to map[string][]delivered, stream string, e eventstore.ResolvedEvent) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	to[stream] = append(to[stream], delivered{e.Event.Number, string(e.Event.Data), h.clock})
}

func rolledBackKey(stream string, number int64, label string) string {
	return fmt.Sprintf("%s %d %s", stream, number, label)
}

// lost has the events that a real cluster may have rolled back. The cluster does not report them. A leader that has
// lost its followers confirms and delivers events that only it has. When it gives up the lead, the others may elect a
// leader that does not have them. An event may therefore be missing after the run in two cases:
//
//   - Its append has an unknown result, or was confirmed while there was no majority. That is the time from the kill of the
//     followers until the cluster was whole again.
//   - It was delivered during such a time, with the number that its append has returned, if the append has returned one.
//
// All other events whose append was confirmed must be there after the run.
type lost struct {
	minorities [][2]int64       // the ticks from which and until which there was no majority
	labels     map[string]int64 // the event numbers of the lost events by their labels, -1 for unknown
}

// minority reports whether there was no majority at some time between the ticks from and to.
func (l *lost) minority(from, to int64) bool {
	return slices.ContainsFunc(l.minorities, func(m [2]int64) bool { return from <= m[1] && to >= m[0] })
}

// findLostAppends finds the appends whose events are missing and may be.
func (h *clusterHistory) findLostAppends() {
	h.lost.labels = map[string]int64{}
	for _, op := range h.ops {
		o, out := op.Input.(operation), op.Output.(outcome)
		if o.do != doAppend || out.refused {
			continue
		}
		for i, label := range o.labels {
			switch {
			case slices.Contains(h.final[o.stream], label):
			case out.unknown:
				h.lost.labels[label] = -1
			case h.lost.minority(op.Call, op.Return):
				h.lost.labels[label] = out.first + int64(i)
				h.gone[label] = true
			}
		}
	}
}

// mayHaveExisted reports whether an event that is missing after the run may have existed between the ticks from and
// to. The number is -1 if it is unknown.
func (h *clusterHistory) mayHaveExisted(stream string, number int64, label string, from, to int64) bool {
	if h.lost != nil {
		at, ok := h.lost.labels[label]
		return ok && (at < 0 || number < 0 || at == number) && h.lost.minority(from, to)
	}
	if number >= 0 {
		return h.rolledBack[rolledBackKey(stream, number, label)]
	}
	for name := range h.rolledBack {
		if strings.HasPrefix(name, stream+" ") && strings.HasSuffix(name, " "+label) {
			return true
		}
	}
	return false
}

// clusterCount counts the operations and faults of a run.
type clusterCount struct{ nodeFaults, operations, refused, open, gone, listened, again, beyond, leaderChecks int }

func (h *clusterHistory) count() (c clusterCount) {
	c.nodeFaults, c.operations, c.leaderChecks = h.faults, len(h.ops), h.leaderChecks
	for _, op := range h.ops {
		switch out := op.Output.(outcome); {
		case out.unknown:
			c.open++
		case out.refused:
			c.refused++
		}
	}
	for _, is := range h.gone {
		if is {
			c.gone++
		}
	}
	for stream, events := range h.listened {
		c.listened += len(events)
		c.beyond += len(h.beyond[stream])
		for i := range events[1:] {
			if events[i+1].number <= events[i].number {
				c.again++
			}
		}
	}
	return c
}

func (c *clusterCount) add(d clusterCount) {
	c.nodeFaults += d.nodeFaults
	c.operations += d.operations
	c.refused += d.refused
	c.open += d.open
	c.gone += d.gone
	c.listened += d.listened
	c.again += d.again
	c.beyond += d.beyond
	c.leaderChecks += d.leaderChecks
}

func (c clusterCount) String() string {
	return fmt.Sprintf("%d node faults, %d operations: %d appends refused, %d with an unknown result; %d events rolled back; "+
		"listeners handled %d events, went back %d times, and found their checkpoint past the end %d times; "+
		"the idle client had to be connected to the leader %d times",
		c.nodeFaults, c.operations, c.refused, c.open, c.gone, c.listened, c.again, c.beyond, c.leaderChecks)
}

// idRecorder is a client that records the ids of the events that it appends.
type idRecorder struct {
	*eventstore.Client
	h *clusterHistory
}

func (c idRecorder) keep(events []eventstore.EventData) {
	c.h.mu.Lock()
	defer c.h.mu.Unlock()
	for i := range events {
		c.h.ids[events[i].ID] = string(events[i].Data)
	}
}

// Append implements client.
func (c idRecorder) Append(ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData, opts ...eventstore.CallOption) (eventstore.WriteResult, error) {
	c.keep(events)
	return c.Client.Append(ctx, stream, expected, events, opts...)
}

// AppendAsync implements client.
func (c idRecorder) AppendAsync(ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData, opts ...eventstore.CallOption) *eventstore.PendingWrite {
	c.keep(events)
	return c.Client.AppendAsync(ctx, stream, expected, events, opts...)
}

// findProblems returns a description of everything that is wrong in the history, or "".
//
// All appends must fit one order. A leader that is cut off does not know what the other nodes have stored, so its
// rejections and the events that it returns may be out of date. Therefore a refused append must only have stored
// nothing, and a read must return what the stream had at some time. Events that were rolled back may have been
// confirmed, read and delivered before.
func (h *clusterHistory) findProblems() string {
	var wrong []string
	check := history{problems: h.problems}
	for _, op := range h.ops {
		o, out := op.Input.(operation), op.Output.(outcome)
		final := h.final[o.stream]
		switch {
		case out.refused:
			for _, label := range o.labels {
				if slices.Contains(final, label) {
					wrong = append(wrong, fmt.Sprintf("%v: the append was refused, but the stream has its events", o))
				}
			}
		case o.do == doAppend:
			if !out.unknown && (len(o.labels) == 0 || h.gone[o.labels[0]]) {
				op.Output, op.Return = outcome{unknown: true}, math.MaxInt64
			}
			check.ops = append(check.ops, op)
		case !out.missing && !h.isPossibleRead(op):
			wrong = append(wrong, fmt.Sprintf("%v: the stream never had %v; after the run it has %v", o, out.read, final))
		}
	}
	for stream, final := range h.final {
		check.ops = append(check.ops, porcupine.Operation{
			ClientId: 1000, Input: operation{stream: stream, do: doReadStream}, Call: h.clock + 1, Output: outcome{read: final}, Return: h.clock + 2,
		})
	}
	wrong = append(wrong, h.checkAllDeliveries()...)
	if linear := check.check(); linear != "" {
		wrong = append(wrong, linear)
	}
	return strings.Join(wrong, "\n")
}

// isPossibleRead reports whether the stream had the events of a read at some time.
func (h *clusterHistory) isPossibleRead(op porcupine.Operation) bool {
	o, read := op.Input.(operation), op.Output.(outcome).read
	final := h.final[o.stream]
	if o.do == doReadBackward {
		up := slices.Clone(read)
		slices.Reverse(up)
		for end := len(up); end <= len(final); end++ {
			if slices.Equal(final[end-len(up):end], up) {
				return true
			}
		}
		return slices.ContainsFunc(read, func(label string) bool { return h.mayHaveExisted(o.stream, -1, label, op.Call, op.Return) })
	}
	from := 0
	if o.do == doReadPage {
		from = o.from
	}
	for i, label := range read {
		if n := int64(from + i); !h.isStored(o.stream, n, label) && !h.mayHaveExisted(o.stream, n, label, op.Call, op.Return) {
			return false
		}
	}
	return true
}

// isStored reports whether the stream has the event after the run.
func (h *clusterHistory) isStored(stream string, number int64, label string) bool {
	final := h.final[stream]
	return number < int64(len(final)) && final[number] == label
}

// checkAllDeliveries returns a description of each mistake in the events that subscriptions, listeners and groups
// have delivered or not delivered yet.
func (h *clusterHistory) checkAllDeliveries() (wrong []string) {
	for _, stream := range h.streams() {
		final := h.final[stream]
		if problem := h.checkDeliveries(stream, h.followed[stream], false); problem != "" {
			wrong = append(wrong, "subscription to "+problem)
		}
		if problem := h.checkDeliveries(stream, h.listened[stream], true); problem != "" {
			wrong = append(wrong, "listener of "+problem)
		}
		// An append that was repeated with the same ids may have stored the event again.
		wasRolledBack := func(got []delivered, at delivered) bool {
			return slices.ContainsFunc(got, func(e delivered) bool {
				return e.number == at.number && e.tick < at.tick && (h.mayHaveExisted(stream, e.number, e.label, e.tick, at.tick) || h.lost != nil && h.lost.minority(e.tick, at.tick))
			})
		}
		for _, at := range h.ended[stream] {
			if !wasRolledBack(h.followed[stream], at) {
				wrong = append(wrong, fmt.Sprintf("subscription to %s: it ended after event %d, which was not rolled back", stream, at.number))
			}
		}
		for _, at := range h.beyond[stream] {
			if !wasRolledBack(h.listened[stream], at) {
				wrong = append(wrong, fmt.Sprintf("listener of %s: its checkpoint was past the end at event %d, which was not rolled back", stream, at.number))
			}
		}
		for n, label := range final {
			if !h.handled[stream][label] {
				wrong = append(wrong, fmt.Sprintf("group of %s: event %d (%s) was not delivered", stream, n, label))
			}
		}
	}
	return wrong
}

func (h *clusterHistory) streams() (all []string) {
	for stream := range h.handled {
		all = append(all, stream)
	}
	slices.Sort(all)
	return all
}

// checkDeliveries returns a description of the first mistake in the events that were delivered, or "". Each event
// number must come once and in order. If again is true, the delivery may also start again at a lower number. Each
// event must be stored or must have been rolled back.
func (h *clusterHistory) checkDeliveries(stream string, events []delivered, again bool) string {
	final := h.final[stream]
	next, most := int64(0), int64(0)
	for _, e := range events {
		if e.number > next || e.number < next && !again {
			return fmt.Sprintf("%s: got event %d, expected %d; delivered %v, the stream has %v", stream, e.number, next, events, final)
		}
		if !h.isStored(stream, e.number, e.label) && !h.mayHaveExisted(stream, e.number, e.label, e.tick, e.tick) {
			return fmt.Sprintf("%s: got event %d (%s), which was never stored; delivered %v, the stream has %v", stream, e.number, e.label, events, final)
		}
		next = e.number + 1
		most = max(most, next)
	}
	if most < int64(len(final)) {
		return fmt.Sprintf("%s: event %d was not delivered; delivered %v, the stream has %v", stream, most, events, final)
	}
	return ""
}
