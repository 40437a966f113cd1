package chaos_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file has the oracle for deadlines, which are the rules 5 and 6 of package saga.

// timedState is what the oracle needs of an order or a plan.
type timedState struct {
	at      time.Time
	isMuted bool
}

func (s *timedState) apply(e loggedFact) {
	switch e.eventType {
	case "moved", "extended", "renewed", "paid", "expired":
		s.at = e.At
	case "muted", "unmuted":
		s.isMuted = e.eventType == "muted"
	}
}

// deadlineRule says when a deadline stores its event.
type deadlineRule struct {
	category, decision string
	isReminder         bool
}

var deadlineRules = []deadlineRule{
	{category: "order", decision: "expired"},
	{category: "order", decision: "reminded", isReminder: true},
	{category: "plan", decision: "renewed"},
}

// timeIn returns the time of the deadline in a release, for the time that the state has.
func (r deadlineRule) timeIn(release int, at time.Time) time.Time {
	switch {
	case !r.isReminder:
		return at
	case release == earlierRelease:
		return at.Add(-earlierReminderLead)
	}
	return at.Add(-reminderLead)
}

// openDeadline is a period in which an aggregate has had one time, and a decision would have had events.
type openDeadline struct {
	deadlineRule
	stream string
	at     time.Time // that of the state
	timeSpan
}

func (h *sagaHistory) checkDeadlines() string {
	streams := make(map[string][]loggedFact)
	for _, e := range h.log {
		streams[e.stream] = append(streams[e.stream], e)
	}

	for _, rule := range deadlineRules {
		for stream, events := range streams {
			if !strings.HasPrefix(stream, rule.category+"-") {
				continue
			}
			if problem := h.checkAggregate(rule, stream, events); problem != "" {
				return problem
			}
		}
	}
	return ""
}

func (h *sagaHistory) checkAggregate(rule deadlineRule, stream string, events []loggedFact) string {
	var state timedState
	var open *openDeadline
	isDecided := false

	for _, e := range events {
		if e.eventType == rule.decision {
			if open == nil {
				return "a deadline was repeated, or has run although it was canceled or muted: " + h.describe(e)
			}
			if problem := h.checkDecision(open, e); problem != "" {
				return problem
			}
			isDecided = true
		}

		before := state.at
		state.apply(e)
		hasMoved := !state.at.Equal(before)
		isDecided = isDecided && !hasMoved
		isSilent := rule.isReminder && state.isMuted
		isOpen := !state.at.IsZero() && !isDecided && !isSilent

		hasEnded := hasMoved || !isOpen
		if open != nil && hasEnded {
			open.until = e.created
			if problem := h.checkDelay(open); problem != "" {
				return problem
			}
			open = nil
		}
		if open == nil && isOpen {
			open = &openDeadline{deadlineRule: rule, stream: stream, at: state.at, timeSpan: timeSpan{from: e.created}}
		}
	}

	if open == nil {
		return ""
	}
	open.until = h.began.Add(24 * time.Hour)
	return h.checkDelay(open)
}

// checkDecision checks that a decision is not early, and has waited for the commands to its aggregate.
func (h *sagaHistory) checkDecision(open *openDeadline, decision loggedFact) string {
	h.counts.decisions++
	due := open.timeIn(decision.Release, open.at)
	if decision.created.Before(due) {
		return fmt.Sprintf("a deadline is %v early: %s", due.Sub(decision.created), h.describe(decision))
	}

	for _, c := range h.awaited(open.stream, due) {
		if c.doneAt >= decision.index {
			return fmt.Sprintf("a deadline has not waited for %v: %s", c, h.describe(decision))
		}
	}
	return ""
}

// awaited returns the commands for which a deadline must wait.
func (h *sagaHistory) awaited(stream string, due time.Time) (commands []*expectedCommand) {
	for _, c := range h.commands {
		if c.stream == stream && c.isCommonStep() && !c.cause.created.After(due) {
			commands = append(commands, c)
		}
	}
	return commands
}

const (
	longestDelay = 100 * time.Millisecond
	longestPoll  = time.Second
	// longestScan allows for the wait after a replica has died in its own scan.
	longestScan = 16 * time.Second
)

// checkDelay fails if a process could have decided a deadline, and it stayed open for longer than longestDelay.
func (h *sagaHistory) checkDelay(open *openDeadline) string {
	isPunctual := false
	for _, p := range h.processes {
		due := open.timeIn(p.release, open.at)
		start := latestOf(due, open.from, p.ran.from)
		ready, isKnown := h.endOfWait(open.stream, due, start)
		if !isKnown || p.ran.from.IsZero() {
			continue
		}

		if h.needsScan(open, p) {
			ready = latestOf(ready, h.endOfScan(p))
		}
		limit := h.afterCalm(p, ready, longestDelay)
		if limit.After(p.ran.until) {
			continue
		}

		if open.until.After(limit) {
			return fmt.Sprintf("%s of %s was due at %v and had to be stored by %v, because release %d has run since %v",
				open.decision, open.stream, due.Sub(h.began), limit.Sub(h.began), p.release, p.ran.from.Sub(h.began))
		}
		if !open.until.Before(due) && limit.Equal(due.Add(longestDelay)) {
			isPunctual = true
		}
	}

	if isPunctual {
		h.counts.punctual++
	}
	return ""
}

// endOfWait returns when a process that has tried since start must have noticed that the awaited commands are done.
func (h *sagaHistory) endOfWait(stream string, due, start time.Time) (end time.Time, isKnown bool) {
	if h.unsure[stream] { // rule 5 may let the deadline wait for a command that the oracle does not expect
		return start, false
	}

	end = start
	for _, c := range h.awaited(stream, due) {
		switch {
		case c.doneBy.IsZero():
			return end, false
		case c.effect != nil:
			end = latestOf(end, c.doneBy)
		default: // no event of the aggregate ends this wait, so the deadline has to ask again
			end = latestOf(end, c.doneBy.Add(longestPoll))
		}
	}

	if end.After(start) {
		h.counts.waits++
	}
	return end, true
}

// needsScan reports whether a process may learn of a time only by reading all aggregates. That is so for a time that
// its release has made earlier, and for a time that was set before any process had begun to follow the events.
func (h *sagaHistory) needsScan(open *openDeadline, p processRecord) bool {
	if open.from.After(h.afterCalm(p, p.ran.from, longestDelay)) {
		return false
	}

	wasFollowed := slices.ContainsFunc(h.processes, func(other processRecord) bool {
		follows := h.afterCalm(other, other.ran.from, longestDelay)
		return !other.ran.from.IsZero() && follows.Before(other.ran.until) && follows.Before(open.from)
	})
	isEarlier := open.isReminder && p.release == earlierRelease
	return isEarlier || !wasFollowed
}

// endOfScan returns when a process must know the times of all aggregates. A deadline may be late until the scan reaches
// it, and one replica scans at a time. So the wait begins anew whenever any process ends or has a fault.
func (h *sagaHistory) endOfScan(p processRecord) time.Time {
	p.faults = slices.Clone(p.faults)
	for _, other := range h.processes {
		p.faults = append(p.faults, timeSpan{other.ran.until, other.ran.until})
		for _, f := range other.faults {
			p.faults = append(p.faults, timeSpan{f.from, f.from})
		}
	}
	return h.afterCalm(p, p.ran.from, longestScan)
}

// afterCalm returns when a process has first been without a fault for a length of time, counted from from or later.
func (h *sagaHistory) afterCalm(p processRecord, from time.Time, length time.Duration) time.Time {
	faults := append([]timeSpan{h.outage}, p.faults...)
	slices.SortFunc(faults, func(a, b timeSpan) int { return cmp.Or(a.from.Compare(b.from), a.until.Compare(b.until)) })

	for _, f := range faults {
		if !f.from.After(from.Add(length)) {
			from = latestOf(from, f.until)
		}
	}
	return from.Add(length)
}
