package chaos_test

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/persistent"
)

// check returns a description of the first mistake in a run, or "".
//
// It compares what the server has sent and received with docs/maintainers/protocol.md, "Persistent subscriptions". If a
// connection broke in the same instant, a frame may or may not have arrived, and check accepts both.
func (r *groupRun) check() string {
	if wrong := r.checkClients(); wrong != "" {
		return wrong
	}
	if len(r.problems) > 0 {
		return strings.Join(r.problems, "\n")
	}
	for i := range r.parked {
		number, stream, _ := strings.Cut(r.parked[i].about, "@")
		n, err := strconv.ParseInt(number, 10, 64)
		if err != nil {
			return "unexpected event in the parked stream: " + r.parked[i].about
		}
		r.parked[i].number = r.numberOf(stream, n)
	}
	for _, g := range r.groups {
		if wrong := r.checkGroup(g.name); wrong != "" {
			return "group " + g.name + ": " + wrong
		}
	}
	return ""
}

// clockTolerance is the allowed difference between the clocks of the client and the server. In virtual time there is
// none.
func (r *groupRun) clockTolerance() time.Duration {
	if r.real {
		return time.Second
	}
	return 0
}

// checkGroup checks one group in all its periods.
func (r *groupRun) checkGroup(group string) string {
	var periods []*period
	for _, n := range r.periodStarts {
		if n.group != group {
			continue
		}
		if len(periods) > 0 {
			periods[len(periods)-1].end = n.from
		}
		periods = append(periods, newPeriod(r, n))
	}
	over := make(map[*consumer]bool)
	for _, s := range r.wire.log {
		if s.m.group != group {
			continue
		}
		l := periods[r.periodOf(s.m, periods)]
		if s.kind == entryResponse {
			// A response counts for the server whoever sends it, also if it is late and belongs to an earlier period.
			for l.end <= s.at {
				l = periods[slices.Index(periods, l)+1]
			}
		} else if over[s.m] {
			continue // the server ignores what a consumer sends after its end
		}
		over[s.m] = over[s.m] || s.kind == entryEnd
		l.log = append(l.log, s)
	}
	done := make(map[int64]bool)
	for _, l := range periods {
		if l.created {
			clear(done) // the group starts again at the beginning
		}
		l.checkLog()
		l.checkCheckpoints()
		l.checkParked()
		if l.wrong != "" {
			return l.wrong + "\nin the period that began at " + l.from.String() + ": " + settingsText(l.settings) + "\n" + l.describeEvent(l.about)
		}
		for _, p := range l.states {
			if p.finished || r.admin == nil && p.final != never {
				done[p.number] = true
			}
		}
		for _, e := range l.parkedHere() {
			done[e.number] = done[e.number] || r.mayLoseReplayed(e, periods[len(periods)-1].from)
		}
	}
	for n := range int64(len(r.ids)) {
		if !done[n] {
			var b strings.Builder
			for _, l := range periods {
				fmt.Fprintf(&b, "period from %v, starting after the checkpoint %d: %s\n%s", l.from, l.checkpoint, settingsText(l.settings), l.describeEvent(n))
			}
			return fmt.Sprintf("event %d was neither acknowledged nor skipped:\n%s", n, b.String())
		}
	}
	return ""
}

// mayLoseReplayed reports whether a parked message was replayed before the last start of its group, which forgets it.
func (r *groupRun) mayLoseReplayed(e parkedEntry, lastStart time.Duration) bool {
	return slices.ContainsFunc(r.replays, func(p replay) bool { return p.group == e.group && e.at <= p.at && p.at < lastStart })
}

// periodOf returns the index of the period of its group in which a consumer has joined.
func (r *groupRun) periodOf(m *consumer, periods []*period) int {
	n := 0
	for i, l := range periods {
		old := m.at <= l.to && m.dropped && m.endedAt <= l.to+r.clockTolerance()
		if m.at >= l.from && !old {
			n = i
		}
	}
	return n
}

// period is the time of a group from its creation, an update or a restart to the next one.
type period struct {
	periodStart
	r       *groupRun
	end     time.Duration
	log     []logEntry
	states  map[uuid.UUID]*messageState
	changes []time.Duration // when consumers joined and left
	wrong   string          // the first mistake
	about   int64           // the number of the event with the mistake, or allEvents
}

// messageState is what is known about a message in one period of its group.
type messageState struct {
	id       uuid.UUID
	number   int64 // of the event in the main stream
	replayed bool
	last     logEntry      // the last delivery
	again    time.Duration // when a consumer last requested a retry
	respond  time.Duration // when a consumer last responded
	final    time.Duration // the first response that may have finished the message, or never
	settled  time.Duration // the time from which the message is certainly finished, or never
	// byOther is true if the response came from a consumer that had the message earlier. If the current consumer then
	// leaves, the server delivers the message again.
	byOther  bool
	finished bool          // an ack or a skip may have finished it
	parked   time.Duration // the time from which it must be parked, or never
}

func newPeriod(r *groupRun, n periodStart) *period {
	return &period{periodStart: n, r: r, end: never, about: allEvents, states: make(map[uuid.UUID]*messageState)}
}

func (l *period) fail(p *messageState, format string, args ...any) {
	if l.wrong != "" {
		return
	}
	l.wrong = fmt.Sprintf(format, args...)
	if p != nil {
		l.about = p.number
		l.wrong = fmt.Sprintf("event %d: %s", p.number, l.wrong)
	}
}

// allEvents is not a valid event number.
const allEvents = -2

// describeEvent returns the part of the log that is about an event.
func (l *period) describeEvent(number int64) string {
	var b strings.Builder
	for _, s := range l.log {
		p := l.states[s.id]
		if number == allEvents || s.kind == entryJoin || s.kind == entryEnd || p != nil && p.number == number {
			fmt.Fprintln(&b, s)
		}
	}
	for _, c := range l.r.checkpoints {
		if c.group == l.group && c.at >= l.from && c.at <= l.end {
			fmt.Fprintln(&b, "checkpoint", c.number, "at", c.at)
		}
	}
	for _, e := range l.parkedHere() {
		if number == allEvents || e.number == number {
			fmt.Fprintln(&b, "event parked:", e.number, "at", e.at, e.reason)
		}
	}
	return b.String()
}

// checkLog goes through the log, one instant after the other.
func (l *period) checkLog() {
	var strategyRules strategyRules
	switch {
	case l.r.real:
		strategyRules = &noRules{period: l}
	case l.settings.Strategy == persistent.StrategyDispatchToSingle:
		strategyRules = &singleRule{}
	case l.settings.Strategy == persistent.StrategyRoundRobin:
		strategyRules = &roundRobinRule{}
	default:
		strategyRules = &pinnedRule{period: l}
	}
	slots := newSlots(l)
	firstDeliveries := newFirstDeliveries(l)
	for i := 0; i < len(l.log) && l.wrong == ""; {
		at := l.log[i].at
		instant := l.log[i:]
		if n := slices.IndexFunc(instant, func(s logEntry) bool { return s.at != at }); n > 0 {
			instant = instant[:n]
		}
		i += len(instant)
		changed := false
		for _, s := range instant {
			switch s.kind {
			case entryJoin, entryEnd:
				l.changes = append(l.changes, at)
				changed = true
			case entryDelivery:
				known := l.states[s.id] != nil
				first := l.addDelivery(s)
				if first {
					firstDeliveries.add(l.states[s.id], s)
				}
				if p := l.states[s.id]; !known && !p.replayed {
					firstDeliveries.most = max(firstDeliveries.most, p.number)
					firstDeliveries.count++
					if !first {
						firstDeliveries.missing--
					}
				}
				slots.addDelivery(s)
			case entryResponse:
				l.addResponse(s)
				slots.addResponse(s)
			}
		}
		firstDeliveries.check(instant)
		slots.addJoined(instant)
		if wrong := strategyRules.instant(instant, changed, slots); wrong != "" && l.wrong == "" {
			l.fail(nil, "at %v: %s", at, wrong)
		}
		slots.freeSlots(instant)
	}
}

// addDelivery adds a delivery, and reports whether it is the first one of an event of the stream.
func (l *period) addDelivery(s logEntry) (first bool) {
	p := l.states[s.id]
	if p == nil {
		p = &messageState{id: s.id, number: l.r.numberOf(s.source, s.number), replayed: s.original != l.r.main, again: -1, respond: -1, final: never, settled: never, parked: never}
		if n, ok := l.r.keys[s.id]; ok && !p.replayed {
			p.number = n
		}
		l.states[s.id] = p
		p.last = s
		switch {
		case p.number < 0 || p.replayed && s.original != l.r.parkedStream(l.group):
			l.fail(p, "delivered, but it does not belong to this group: %v", s)
		case s.retries > 0 && s.retries <= l.unseenDeliveries(p, s.at):
			return false
		case s.retries != 0:
			l.fail(p, "delivered for the first time with %d retries", s.retries)
		case !p.replayed && p.number <= l.checkpoint && !l.r.real:
			l.fail(p, "delivered again, but the checkpoint is already %d", l.checkpoint)
		}
		return !p.replayed
	}
	if p.byOther && p.last.m.endedAt <= s.at+l.r.clockTolerance() {
		p.settled, p.parked = never, never
	}
	if p.settled != never && s.at > p.settled+l.r.clockTolerance() {
		l.fail(p, "delivered after it was finished at %v: %v", p.settled, s)
	}
	l.checkCause(p, s)
	p.last = s
	return false
}

// checkCause checks the retry count of a repeated delivery. The count depends on the reason for the repetition.
func (l *period) checkCause(p *messageState, s logEntry) {
	var may []int
	last := p.last
	timedOut := l.settings.MessageTimeout != persistent.Never && s.at+l.r.clockTolerance() >= last.at+l.settings.MessageTimeout
	if (p.again >= last.at || timedOut) && last.retries < l.settings.MaxRetries {
		may = append(may, last.retries+1)
	}
	if last.m.endedAt <= s.at+l.r.clockTolerance() || len(may) > 0 && l.consumersEnded(last.at, s.at) > 0 {
		if l.r.bridged() { // over gRPC the count goes on, and each consumer that leaves before it gets the message adds one
			for ended := range l.consumersEnded(last.at, s.at) + 1 {
				may = append(may, last.retries+1+ended)
			}
		} else {
			may = append(may, 1)
		}
	}
	if len(may) == 0 {
		l.fail(p, "delivered again without a reason; the previous delivery was: %v", last)
	} else if !slices.Contains(may, s.retries) {
		l.fail(p, "delivered with %d retries, expected one of %v; the previous delivery was: %v", s.retries, may, last)
	}
}

// unseenDeliveries returns the highest retry count of the first delivery that the log has for a message. Earlier
// deliveries went to consumers whose connections had just broken. Over TCP the count is then 1, and over gRPC each
// of these consumers adds one.
func (l *period) unseenDeliveries(p *messageState, at time.Duration) int {
	var written time.Duration
	if !p.replayed {
		written = l.r.written[p.number]
	}
	if l.r.bridged() {
		const lingers = 550 * time.Millisecond // the call of a consumer that has left, so that the node reads its last acks
		return l.consumersEnded(written-lingers, at)
	}
	return min(l.consumersEnded(written, at), 1)
}

// consumersEnded returns how many consumers ended between from and to. The log does not have what the server sent to
// them in their last instant.
func (l *period) consumersEnded(from, to time.Duration) (n int) {
	for _, s := range l.log {
		if s.kind == entryEnd && s.at >= from && s.at <= to+l.r.clockTolerance() {
			n++
		}
	}
	return n
}

// addResponse adds an ack or a nack.
func (l *period) addResponse(s logEntry) {
	p := l.states[s.id]
	if p == nil {
		return // the message belongs to an earlier period; checkClients checks the client
	}
	last, apart := p.last, l.r.clockTolerance()
	final := s.response != retries || last.retries >= l.settings.MaxRetries
	certain := final && s.m.endedAt > s.at+apart && last.m.endedAt > s.at+apart && p.respond < last.at &&
		(last.m == s.m || last.at+apart < s.at) &&
		(l.settings.MessageTimeout == persistent.Never || s.at+apart < last.at+l.settings.MessageTimeout)
	p.respond = s.at
	if !final {
		p.again = s.at
		return
	}
	p.final = min(p.final, s.at)
	ends := s.response != retries && s.response != parks
	p.finished = p.finished || ends
	if certain && p.settled == never {
		p.settled, p.byOther = s.at, last.m != s.m
		if !ends {
			p.parked = s.at
		}
	}
}

// checkCheckpoints checks that each checkpoint is higher than the one before, and only covers finished events.
func (l *period) checkCheckpoints() {
	if l.r.real {
		return // a real server writes checkpoints in its own way
	}
	ended := make(map[int64]time.Duration)
	for _, p := range l.states {
		if !p.replayed {
			ended[p.number] = p.final
		}
	}
	for _, e := range l.parkedHere() {
		if at, ok := ended[e.number]; ok {
			ended[e.number] = min(at, e.at)
		}
	}
	before, first := l.checkpoint, true
	for _, c := range l.r.checkpoints {
		if c.group != l.group || c.at < l.from || c.at >= l.end {
			continue
		}
		if c.number < before || c.number == before && !first {
			// A group that starts again writes its first checkpoint again.
			l.fail(nil, "the checkpoint %d was written after %d", c.number, before)
		}
		first = false
		for n := before + 1; n <= c.number; n++ {
			if at, ok := ended[n]; !ok || at > c.at {
				l.fail(l.states[l.r.ids[n]], "the checkpoint %d, written at %v, covers event %d, which was not finished", c.number, c.at, n)
			}
		}
		before = c.number
	}
}

func (l *period) parkedHere() (here []parkedEntry) {
	for _, e := range l.r.parked {
		if e.group == l.group && e.at >= l.from && e.at < l.end {
			here = append(here, e)
		}
	}
	return here
}

// checkParked compares the parked events with those that had to be parked.
func (l *period) checkParked() {
	here := l.parkedHere()
	for _, e := range here {
		var failed, asked bool
		for _, s := range l.log {
			if p := l.states[s.id]; p == nil || p.number != e.number || s.at > e.at+l.r.clockTolerance() {
				continue
			}
			asked = asked || s.kind == entryResponse && s.response == parks
			failed = failed || s.kind == entryDelivery && s.retries >= l.settings.MaxRetries
		}
		why := fmt.Sprintf("Reached retry count of %d", l.settings.MaxRetries)
		switch {
		case strings.Contains(e.reason, "explicitly NAK'ed") && asked:
		case strings.Contains(e.reason, why+`"`) && failed:
		case l.r.real && (asked || failed):
		default:
			l.fail(nil, "event %d was parked at %v without a valid reason: %s", e.number, e.at, e.reason)
		}
	}
	for _, p := range l.states {
		is := func(e parkedEntry) bool { return e.number == p.number && e.at+l.r.clockTolerance() >= p.parked }
		if p.parked != never && !slices.ContainsFunc(here, is) {
			l.fail(p, "expected it to be parked at %v, but it is not", p.parked)
		}
	}
}

// maxLineDelay is how long a broken line can delay a frame until the client notices it.
const maxLineDelay = 6 * time.Second

// checkClients compares what the consumers have received with what their workers got and did. Each message must be
// returned once and in order. Each response must be sent once, and only if a worker has given it. If the connection
// was not lost, it must be sent. A client may itself ack another copy of a message that its worker has acked.
func (r *groupRun) checkClients() string {
	sentTo := make(map[*consumer][]logEntry)
	type responseKey struct {
		m        *consumer
		id       uuid.UUID
		response response
	}
	given := make(map[responseKey][]sentResponse)
	for _, a := range r.responses {
		if a.m == nil {
			return fmt.Sprintf("the %s for the message %.8s at %v is from a consumer that was not recorded", a.response, a.id, a.at)
		}
		k := responseKey{a.m, a.id, a.response}
		given[k] = append(given[k], a)
	}
	isAcked := func(s logEntry, until time.Duration) bool {
		return slices.ContainsFunc(r.responses, func(a sentResponse) bool {
			return a.response == acked && a.id == s.id && a.m.client == s.m.client && a.at <= until
		})
	}
	for _, s := range r.wire.log {
		switch s.kind {
		case entryDelivery:
			sentTo[s.m] = append(sentTo[s.m], s)
		case entryResponse:
			k := responseKey{s.m, s.id, s.response}
			if len(given[k]) > 0 && given[k][0].at <= s.at {
				given[k] = given[k][1:]
			} else if s.response != acked || !isAcked(s, s.at) {
				return fmt.Sprintf("the worker has not given this response: %v", s)
			}
		default:
		}
	}
	lineDelay := maxLineDelay
	if r.bridged() { // a bridge sends no heartbeats, so only the client notices a line that loses its bytes
		lineDelay *= 3
	}
	for _, left := range given {
		for _, a := range left {
			if strict := a.m.unsubscribed && !r.lost[a.m]; strict || a.m.endedAt > a.at+a.delay+lineDelay {
				return fmt.Sprintf("%v: the %s for the message %.8s at %v was never sent; the consumer ended at %v, unsubscribed %t", a.m, a.response, a.id, a.at, a.m.endedAt, a.m.unsubscribed)
			}
		}
	}
	for _, g := range r.got {
		all := sentTo[g.m]
		for len(all) > 0 && all[0].retries > 0 && isAcked(all[0], never) {
			if all[0].id == g.id && all[0].retries == g.retries {
				break
			}
			all = all[1:]
		}
		if len(all) == 0 {
			return fmt.Sprintf("%v returned the message %.8s, which the server has not sent", g.m, g.id)
		}
		if all[0].id != g.id || all[0].retries != g.retries {
			return fmt.Sprintf("%v returned the message %.8s with %d retries, expected: %v", g.m, g.id, g.retries, all[0])
		}
		sentTo[g.m] = all[1:]
	}
	return ""
}

// report returns the plan and the faults of the lines.
func (r *groupRun) report() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%v", r.groupPlan)
	for _, name := range slices.Sorted(maps.Keys(r.lines)) {
		fmt.Fprintf(&b, "faults on the lines of %s: %s\n", name, r.lines[name].Trace())
	}
	return b.String()
}
