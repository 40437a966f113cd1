package chaos_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file has the oracle for steps and calls. It reads none of the saga's own records, and shares no logic with the
// shop. "Rule" refers to the documentation of package saga.

// sagaHistory is what the oracle knows: the events of the shop, the requests that its providers have got, and, to
// judge delays, when there were faults.
type sagaHistory struct {
	began      time.Time
	isParallel bool
	log        []loggedFact
	requests   []providerRequest
	processes  []processRecord
	outage     timeSpan // of the server, with the time to recover

	commands []*expectedCommand // in the order of their causes
	// unsure has the targets of commands with OncePerStream for which the log does not show which event has caused them.
	unsure map[string]bool
	counts sagaCounts
}

// sagaCounts shows that the runs have met the cases that the oracle checks.
type sagaCounts struct {
	commands, withoutEvents, timedCommands, decisions, punctual, waits int
}

type loggedFact struct {
	shopFact
	index                        int
	name, stream, key, eventType string
	created                      time.Time
}

// commandRule says which event causes a command.
type commandRule struct {
	command, cause string
	target         func(cause loggedFact) string
	isAdded        bool // firstRelease lacks it
	isRemoved      bool // removingRelease lacks it
	isCall         bool
	isPerStream    bool
	// refuses reports whether the decision has no events after these events of the target. It is nil if it never does.
	refuses func(events []loggedFact) bool
}

func sameKeyIn(category string) func(loggedFact) string {
	return func(cause loggedFact) string { return category + "-" + cause.key }
}

func houseLedger(loggedFact) string { return "ledger-house" }

func stockOf(placed loggedFact) string { return "stock-" + placed.Text }

func isSoldOut(events []loggedFact) bool {
	reserved := 0
	for _, e := range events {
		if e.eventType == "reserved" {
			reserved++
		}
	}
	return 2*reserved >= len(events)
}

func isClosedOrder(events []loggedFact) bool {
	var state timedState
	for _, e := range events {
		state.apply(e)
	}
	return state.at.IsZero()
}

var commandRules = []commandRule{
	{command: "reserve", cause: "placed", target: stockOf, refuses: isSoldOut},
	{command: "debit", cause: "billed", target: houseLedger},
	{command: "credit", cause: "billed", target: houseLedger},
	{command: "confirm", cause: "charged", target: sameKeyIn("order")},
	{command: "extend", cause: "notified", target: sameKeyIn("order"), refuses: isClosedOrder, isPerStream: true},
	{command: "audit", cause: "reserved", target: sameKeyIn("audit"), isRemoved: true},
	{command: "invoice", cause: "billed", target: sameKeyIn("invoice"), isAdded: true},
	{command: "license", cause: "deployed", target: sameKeyIn("invoice"), isAdded: true},
	{command: "charge", cause: "billed", target: sameKeyIn("payment"), isCall: true},
	{command: "refund", cause: "returned", target: sameKeyIn("payment"), isCall: true, isAdded: true},
	{command: "mail", cause: "billed", target: sameKeyIn("mail"), isCall: true, isAdded: true},
}

// isCommonStep reports whether the command comes from a step of On that all releases have.
func (r *commandRule) isCommonStep() bool { return !r.isAdded && !r.isRemoved && !r.isCall }

func (r *commandRule) isIn(release int) bool {
	if release == firstRelease {
		return !r.isAdded
	}
	return release != removingRelease || !r.isRemoved
}

// expectedCommand is a command or call that must have been carried out.
type expectedCommand struct {
	*commandRule
	cause  loggedFact
	stream string
	effect *loggedFact // nil for a decision without events

	// checkOrder sets these fields.
	doneAt int       // the index of the effect, or else of the first event after which the decision can have had none
	doneBy time.Time // the latest time at which it can have been carried out; zero if that is unknown
}

func (c *expectedCommand) String() string { return c.command + " for " + c.cause.name }

// findProblem returns the first violation of a rule, or "".
func (h *sagaHistory) findProblem() string {
	h.commands = nil
	h.unsure = make(map[string]bool)
	h.counts = sagaCounts{}
	for _, check := range []func() string{h.matchCommands, h.checkOrder, h.checkCalls, h.checkDelays, h.checkDeadlines} {
		if problem := check(); problem != "" {
			return problem
		}
	}
	return ""
}

// matchCommands checks the rules 1 and 4, and fills h.commands.
func (h *sagaHistory) matchCommands() string {
	effects := make(map[string]*loggedFact)
	for i, e := range h.log {
		if e.Command == "" {
			continue
		}
		if effects[e.Command+" for "+e.Cause] != nil {
			return "a command has taken effect twice: " + h.describe(e)
		}
		effects[e.Command+" for "+e.Cause] = &h.log[i]
	}

	for i := range commandRules {
		h.commands = append(h.commands, h.expect(&commandRules[i], effects)...)
	}
	slices.SortStableFunc(h.commands, func(a, b *expectedCommand) int { return cmp.Compare(a.cause.index, b.cause.index) })

	for _, c := range h.commands {
		delete(effects, c.String())
		switch {
		case c.effect == nil && c.refuses == nil:
			return fmt.Sprintf("%v is missing", c)
		case c.effect == nil:
			h.counts.withoutEvents++
		case c.effect.stream != c.stream:
			return fmt.Sprintf("%v is in the wrong stream: %s", c, h.describe(*c.effect))
		case c.refuses != nil && c.refuses(h.eventsOf(c.stream, c.effect.index-1)):
			return fmt.Sprintf("%v was decided on an outdated state", c)
		}
	}
	for _, e := range effects {
		return "a command precedes the start of its step, or repeats one with OncePerStream: " + h.describe(*e)
	}

	h.counts.commands = len(h.commands)
	return ""
}

// expect returns the commands of a rule.
//
// The step starts somewhere between the first call of New that has it, and the first return of one. A call that was
// killed may have recorded it too. So in that range, the step has started once it has answered an event.
func (h *sagaHistory) expect(rule *commandRule, effects map[string]*loggedFact) (commands []*expectedCommand) {
	var mayHaveStarted, hasStarted bool
	answered := make(map[string]bool) // by the stream of the cause

	for _, e := range h.log {
		isOfStep := e.eventType == "deployed" && rule.isIn(e.Release)
		if isOfStep && e.Text == afterNew {
			hasStarted = true
		}

		isRepeat := rule.isPerStream && answered[e.stream]
		if e.eventType == rule.cause && mayHaveStarted && !isRepeat {
			c := &expectedCommand{commandRule: rule, cause: e, stream: rule.target(e)}
			c.effect = effects[c.String()]
			hasStarted = hasStarted || c.effect != nil

			isExcused := rule.isPerStream && h.unsure[c.stream] && c.effect == nil
			if hasStarted && !isExcused {
				commands = append(commands, c)
			}
			answered[e.stream] = hasStarted
			if rule.isPerStream && !hasStarted { // the event precedes the start, or has had a decision without events
				h.unsure[c.stream] = true
			}
		}
		mayHaveStarted = mayHaveStarted || isOfStep
	}
	return commands
}

// sequenceOf names the commands that must take effect in the order of their causes. A step that some releases lack
// catches up later, so it has an order only with itself.
func (h *sagaHistory) sequenceOf(c *expectedCommand) string {
	name := c.command
	if c.isCommonStep() {
		name = "steps"
	}
	if c.isCall || h.isParallel {
		return name + " of " + c.cause.key
	}
	return name
}

// checkOrder checks the order of the rules 2 and 3. A decision without events needs a state that refuses it, at its
// place in that order. This also finds a decision that had no events, and was repeated on a later state.
func (h *sagaHistory) checkOrder() string {
	sequences := make(map[string][]*expectedCommand)
	for _, c := range h.commands {
		earlier := sequences[h.sequenceOf(c)]
		sequences[h.sequenceOf(c)] = append(earlier, c)

		c.doneAt = c.cause.index
		if len(earlier) > 0 {
			c.doneAt = max(c.doneAt, earlier[len(earlier)-1].doneAt)
		}

		if c.effect == nil {
			for !c.refuses(h.eventsOf(c.stream, c.doneAt)) {
				if c.doneAt++; c.doneAt == len(h.log) {
					return fmt.Sprintf("%v is missing, although no state has refused it", c)
				}
			}
			continue
		}

		if c.effect.index <= c.doneAt {
			return fmt.Sprintf("%v has overtaken %v, or that is missing", c, earlier[len(earlier)-1])
		}
		c.doneAt = c.effect.index
		c.doneBy = c.effect.created
		for _, other := range earlier {
			if other.doneBy.IsZero() {
				other.doneBy = c.doneBy
			}
		}
	}
	return ""
}

// checkCalls compares the outcomes with what the providers have seen.
func (h *sagaHistory) checkCalls() string {
	requests := make(map[string][]providerRequest)
	for _, r := range h.requests {
		requests[r.Command+" for "+r.Cause] = append(requests[r.Command+" for "+r.Cause], r)
	}

	owners := make(map[string]*expectedCommand) // by idempotency key
	previous := make(map[string]*expectedCommand)
	for _, c := range h.commands {
		if !c.isCall {
			continue
		}
		own := requests[c.String()]
		delete(requests, c.String())

		before := previous[h.sequenceOf(c)]
		switch key := c.effect.Text; {
		case !slices.ContainsFunc(own, func(r providerRequest) bool { return r.isServed }):
			return fmt.Sprintf("%v has an outcome that no provider has given", c)
		case slices.ContainsFunc(own, func(r providerRequest) bool { return r.Text != key }):
			return fmt.Sprintf("%v has had two idempotency keys", c)
		case owners[key] != nil:
			return fmt.Sprintf("%v has the idempotency key of %v", c, owners[key])
		case before != nil && own[0].at.Before(before.effect.created):
			return fmt.Sprintf("%v was called before %v had its outcome", c, before)
		}
		owners[c.effect.Text] = c
		previous[h.sequenceOf(c)] = c
	}

	for call := range requests {
		return "a call precedes its start: " + call
	}
	return ""
}

const (
	// longestTakeover allows for a lease that expires, and for the standby to notice.
	longestTakeover = 20 * time.Second
	// longestCommand allows for a handover of the lease, and for a few slow calls of the same key.
	longestCommand = 8 * time.Second
)

// checkDelays checks that a failing provider delays nothing but its own keys (rule 3). It judges the events that were
// stored once the last faults were over.
func (h *sagaHistory) checkDelays() string {
	calm := h.outage.until
	for _, p := range h.processes {
		calm = latestOf(calm, p.ran.from.Add(longestTakeover))
	}

	for _, c := range h.commands {
		hasFailed := slices.ContainsFunc(h.requests, func(r providerRequest) bool {
			return !r.isServed && r.order == c.cause.key && (r.Command == "mail") == (c.command == "mail")
		})
		mayBeHeld := c.isCall && hasFailed
		if c.effect == nil || mayBeHeld || c.cause.created.Before(calm) {
			continue
		}

		h.counts.timedCommands++
		if took := c.effect.created.Sub(c.cause.created); took > longestCommand {
			return fmt.Sprintf("%v has taken %v without a fault", c, took)
		}
	}
	return ""
}

// eventsOf returns the events of a stream up to an index of the log.
func (h *sagaHistory) eventsOf(stream string, last int) (events []loggedFact) {
	for i := range h.log[:last+1] {
		if h.log[i].stream == stream {
			events = append(events, h.log[i])
		}
	}
	return events
}

// count returns how many effects a command has had.
func (h *sagaHistory) count(command string) (count int) {
	for _, e := range h.log {
		if e.Command == command {
			count++
		}
	}
	return count
}

func (h *sagaHistory) describe(e loggedFact) string {
	words := []string{e.created.Sub(h.began).String(), e.name, e.eventType, e.Command, e.Cause, e.Text}
	if e.Release != 0 {
		words = append(words, fmt.Sprint("release ", e.Release))
	}
	if !e.At.IsZero() {
		words = append(words, fmt.Sprint("to ", e.At.Sub(h.began)))
	}
	return strings.Join(slices.DeleteFunc(words, func(word string) bool { return word == "" }), " ")
}

func latestOf(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
