package chaos_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/persistent"
)

// firstDeliveries checks the first deliveries of the events. They must be in order and without a gap. A pinned
// strategy may skip events whose consumer is full.
type firstDeliveries struct {
	*period
	start, most, count int64
	// missing is the largest number of events that were sent to consumers whose connection had just broken, and were
	// not delivered again.
	missing int64
	last    map[string]int64 // the last event number by consumer and by pin key
	now     map[string]int64 // what the current instant adds to last
}

func newFirstDeliveries(l *period) *firstDeliveries {
	return &firstDeliveries{period: l, start: l.checkpoint + 1, most: l.checkpoint, last: make(map[string]int64), now: make(map[string]int64)}
}

func (f *firstDeliveries) add(p *messageState, s logEntry) {
	of := []string{s.m.String()}
	if f.pinned() {
		pinKey := f.pinKey(s)
		f.now[pinKey] = max(f.now[pinKey], p.number) // another consumer may have got it in the same instant
		of = []string{pinKey, s.m.String() + pinKey}
		if f.r.real && f.r.bridged() { // in real time each bridge delays its frames, so two consumers have no order
			of = of[1:]
		}
	}
	for _, of := range of {
		if before, ok := f.last[of]; ok && p.number <= before {
			f.fail(p, "delivered after event %d of %s", before, of)
		}
	}
	f.last[of[len(of)-1]] = p.number
}

// check ends an instant. The number of missing events must not exceed the windows of the consumers that have ended.
func (f *firstDeliveries) check(instant []logEntry) {
	missing := f.most - f.start + 1 - f.count
	for _, e := range instant {
		if e.kind == entryEnd {
			f.missing += int64(e.m.window)
		}
	}
	if !f.pinned() && !f.r.real && missing > f.missing {
		f.fail(nil, "at %v: only %d events from event %d to event %d were delivered", instant[0].at, f.count, f.start, f.most)
	}
	maps.Copy(f.last, f.now)
}

func (l *period) pinned() bool {
	return l.settings.Strategy == persistent.StrategyPinned || l.settings.Strategy == persistent.StrategyPinnedByCorrelation
}

// pinKey returns what a pinned strategy uses to select the consumer: the correlation id or the stream of the event.
// Links that are not resolved have no correlation id.
func (l *period) pinKey(s logEntry) string {
	number := l.states[s.id].number
	if l.settings.Strategy == persistent.StrategyPinnedByCorrelation && s.source != l.r.main {
		return fmt.Sprintf("correlation %d", l.r.by[number])
	}
	_, source, _ := strings.Cut(l.r.links[number], "@")
	return "stream " + source
}

// slots counts the messages in flight of each consumer in two ways. The field least has the messages that the server
// must count, which must fit into the window. The field most has those that it may count; below the window there is
// certainly room.
type slots struct {
	*period
	least, most map[*consumer]map[uuid.UUID]time.Duration
	consumers   []*consumer
	responded   map[uuid.UUID]bool // the messages that have got a response in this instant
}

func newSlots(l *period) *slots {
	return &slots{period: l, responded: make(map[uuid.UUID]bool), least: make(map[*consumer]map[uuid.UUID]time.Duration), most: make(map[*consumer]map[uuid.UUID]time.Duration)}
}

func (s *slots) addDelivery(e logEntry) {
	for _, held := range s.least {
		delete(held, e.id)
	}
	for _, all := range []map[*consumer]map[uuid.UUID]time.Duration{s.least, s.most} {
		if all[e.m] == nil {
			all[e.m] = make(map[uuid.UUID]time.Duration)
		}
		all[e.m][e.id] = e.at
	}
	if s.responded[e.id] {
		// The wire records a response before the server handles it. So the server may have handled it after this
		// delivery, and then the slot is free again.
		delete(s.least[e.m], e.id)
	}
	n := 0
	for _, since := range s.least[e.m] {
		if s.settings.MessageTimeout == persistent.Never || e.at+s.r.clockTolerance() < since+s.settings.MessageTimeout {
			n++
		}
	}
	// In real time an update takes a while. The responses of that time are in the next period, though they free slots here.
	if n > e.m.window && (!s.r.real || e.at < s.end) {
		s.fail(s.states[e.id], "%v has %d messages in flight, its window is %d", e.m, n, e.m.window)
	}
}

func (s *slots) addResponse(e logEntry) {
	s.responded[e.id] = true
	for _, held := range s.least {
		delete(held, e.id)
	}
}

// full reports whether a consumer may have been full in this instant.
func (s *slots) full(m *consumer) bool { return len(s.most[m]) >= m.window }

// addJoined adds the consumers that have joined in an instant.
func (s *slots) addJoined(instant []logEntry) {
	for _, e := range instant {
		if e.kind == entryJoin && !slices.Contains(s.consumers, e.m) {
			s.consumers = append(s.consumers, e.m)
		}
	}
}

// freeSlots removes the messages that were finished in an instant.
func (s *slots) freeSlots(instant []logEntry) {
	clear(s.responded)
	type slot struct {
		m  *consumer
		id uuid.UUID
	}
	again := make(map[slot]bool) // delivered again after the response
	for _, e := range slices.Backward(instant) {
		switch e.kind {
		case entryResponse:
			if !again[slot{e.m, e.id}] {
				delete(s.most[e.m], e.id)
			}
		case entryDelivery:
			again[slot{e.m, e.id}] = true
			for m, held := range s.most {
				if m != e.m && !again[slot{m, e.id}] {
					delete(held, e.id)
				}
			}
		case entryEnd:
			delete(s.most, e.m)
			s.consumers = slices.DeleteFunc(s.consumers, func(m *consumer) bool { return m == e.m })
		case entryJoin:
		}
	}
}

// strategyRules checks the order of a strategy.
type strategyRules interface {
	// instant checks the log entries that have the same time. It returns a description of a mistake, or "".
	instant(instant []logEntry, changed bool, s *slots) string
}

// noRules is for real time, which is not exact enough.
type noRules struct{ *period }

func (*noRules) instant([]logEntry, bool, *slots) string { return "" }

// singleRule checks DispatchToSingle. One consumer gets all messages until it is full. Then the next one gets them.
type singleRule struct{ target *consumer }

func (d *singleRule) instant(instant []logEntry, changed bool, s *slots) string {
	var to, roomy []*consumer
	for _, e := range instant {
		if e.kind == entryDelivery && !slices.Contains(to, e.m) {
			to = append(to, e.m)
			if !s.full(e.m) {
				roomy = append(roomy, e.m)
			}
		}
	}
	if changed {
		d.target = nil
		return ""
	}
	if d.target != nil && !s.full(d.target) && slices.ContainsFunc(to, func(m *consumer) bool { return m != d.target }) {
		return fmt.Sprintf("%v got messages, but %v still has room", to, d.target)
	}
	if len(roomy) > 1 {
		return fmt.Sprintf("%v all got messages, but each of them has room", roomy)
	}
	if len(to) > 0 {
		d.target = nil
		if len(roomy) == 1 {
			d.target = roomy[0]
		}
	}
	return ""
}

// roundRobinRule checks RoundRobin. Consumers with room get messages in turn.
type roundRobinRule struct {
	sent map[*consumer]int
	// pairs has, for each two consumers, the lowest and the highest difference of their messages since both have
	// room.
	pairs map[[2]*consumer][2]int
}

func (d *roundRobinRule) instant(instant []logEntry, changed bool, s *slots) string {
	if changed || d.pairs == nil {
		d.pairs = make(map[[2]*consumer][2]int)
	}
	if d.sent == nil {
		d.sent = make(map[*consumer]int)
	}
	for _, e := range instant {
		if e.kind == entryDelivery {
			d.sent[e.m]++
		}
	}
	for i, a := range s.consumers {
		for _, b := range s.consumers[:i] {
			pair, ahead := [2]*consumer{a, b}, d.sent[a]-d.sent[b]
			if s.full(a) || s.full(b) || changed {
				delete(d.pairs, pair)
				continue
			}
			span, ok := d.pairs[pair]
			if !ok {
				span = [2]int{ahead, ahead}
			}
			span = [2]int{min(span[0], ahead), max(span[1], ahead)}
			d.pairs[pair] = span
			if span[1]-span[0] > 1 {
				return fmt.Sprintf("%v and %v both have room, but one of them got %d more messages than the other", a, b, span[1]-span[0])
			}
		}
	}
	return ""
}

// pinnedRule checks Pinned and PinnedByCorrelation. Messages with the same key go to the same consumer unless a
// consumer joins or leaves.
type pinnedRule struct {
	*period
	last map[string]logEntry
}

func (d *pinnedRule) instant(instant []logEntry, _ bool, _ *slots) string {
	if d.last == nil {
		d.last = make(map[string]logEntry)
	}
	for _, e := range instant {
		if e.kind != entryDelivery {
			continue
		}
		pinKey := d.pinKey(e)
		before, ok := d.last[pinKey]
		moved := slices.ContainsFunc(d.changes, func(at time.Duration) bool { return at >= before.at && at <= e.at })
		if ok && before.m != e.m && !moved {
			return fmt.Sprintf("messages of the %s went from %v to %v, but no consumer has joined or left since %v", pinKey, before.m, e.m, before.at)
		}
		d.last[pinKey] = e
	}
	return ""
}
