package swarm

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	es "github.com/goeventstore/eventstore"
)

// event is an event of the writer, with its row.
type event struct {
	stream     string
	number     int64
	previous   *event // of its key
	failsUntil time.Time
	isWanted   bool // by Stream, Where and Pick

	// These excuse a missing row. See docs/reference/listener.md, "Delivery guarantees".
	isEarly   bool // it may precede From, because no CatchUp had returned when it was written
	isExcused bool // it is removed, and the listener may pass it; see removals_test.go
	maySkip   bool // the handler has failed on it under a policy that then goes on, so it can need a replay

	isRemoved bool // the server may withhold it
	wasPassed bool // the stored checkpoint was after it when it was removed

	storedAt   time.Time // zero until its append has returned
	isApplied  bool      // its row exists
	wasApplied bool      // its row has existed
	turn       int       // of its last application
}

func (e *event) String() string { return fmt.Sprintf("%d@%s", e.number, e.stream) }

// needsRow reports whether the event must have a row in the end.
func (e *event) needsRow() bool {
	cannotBeReplayed := e.isRemoved && e.maySkip
	return e.isWanted && !e.isEarly && !e.isExcused && !cannotBeReplayed
}

// isDue reports whether it must have one as soon as the listener has passed it.
func (e *event) isDue() bool { return e.needsRow() && !e.maySkip }

// isDueAndKept reports whether it is due, and can still be read.
func (e *event) isDueAndKept() bool { return e.isDue() && !e.isRemoved }

// oracle knows each event and its row. It is safe for concurrent use.
type oracle struct {
	plan
	source source
	trace  *trace
	losses atomic.Int64 // how often rows were taken away by a failover or a reset

	mu                     sync.Mutex // guards the fields below, and those of the events
	events                 []*event
	lastOfKey              map[string]*event
	allowsTruncated        bool      // new processes have AllowTruncated
	hasStart               bool      // the listener has chosen where End is
	staleSince, staleUntil time.Time // in between, a node may lack events

	applications, confirmations int
}

// picks and keyOf are Config.Pick and Config.Key. They use the event's number, which even a link to a removed
// event has.
func picks(number int64) bool   { return number%5 != 3 }
func keyOf(number int64) string { return strconv.FormatInt(number%7, 10) }

func numberOf(e es.ResolvedEvent) (number int64) {
	if e.Event != nil {
		return e.Event.Number
	}
	_, _ = fmt.Sscanf(string(e.Link.Data), "%d@", &number)
	return number
}

// expect adds an event before it is appended, and returns the metadata by which find recognizes it.
func (o *oracle) expect(stream string, number int64, eventType string, failFor time.Duration) []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	key := stream
	switch {
	case !o.has("Parallel", "Partitions", "latePartitions", "hold"):
		key = "" // all events have one order
	case o.has("Key"):
		key = keyOf(number)
	}
	isPicked := !o.has("Pick") || picks(number)
	e := &event{
		stream: stream, number: number, previous: o.lastOfKey[key], failsUntil: time.Now().Add(failFor),
		isWanted: isPicked && strings.HasPrefix(stream, o.source.streams) && strings.HasPrefix(eventType, o.source.types),
		isEarly:  o.has("FromEnd") && !o.hasStart,
	}
	o.events, o.lastOfKey[key] = append(o.events, e), e
	return fmt.Append(nil, len(o.events)-1)
}

// find returns nil for a removed event, and for one that is not the writer's.
func (o *oracle) find(got es.ResolvedEvent) *event {
	if got.Event == nil {
		return nil
	}
	if got.Event.Type != "paid" && got.Event.Type != "viewed" {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.events[must(strconv.Atoi(string(got.Event.Metadata)))]
}

func (o *oracle) recordStored(count int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.events[len(o.events)-count:] {
		e.storedAt = time.Now()
	}
}

func (o *oracle) recordFailure(e *event) {
	o.mu.Lock()
	defer o.mu.Unlock()
	e.maySkip = givesUp(o.plan)
}

// allowStaleNodes says for how long from now a node may lack events.
func (o *oracle) allowStaleNodes(d time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Now().After(o.staleUntil) {
		o.staleSince = time.Now()
	}
	o.staleUntil = time.Now().Add(d)
}

// commit checks and makes the changes of a transaction.
func (o *oracle) commit(t *tx) (undo func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	before := map[*event]bool{}
	for _, e := range t.added {
		before[e] = e.isApplied
	}
	if t.deleted == allRows {
		o.recordLoss()
	}
	if t.deleted != "" {
		for _, e := range o.events {
			if t.deleted == allRows || t.deleted == e.stream {
				before[e], e.isApplied = e.isApplied, false
			}
		}
	}
	for _, e := range t.added {
		o.apply(e)
	}
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		for e, isApplied := range before {
			e.isApplied = isApplied
		}
	}
}

// apply checks a new row: it comes in the order of its key, and with transactions only once.
func (o *oracle) apply(e *event) {
	earlier := e.previous
	for earlier != nil && !earlier.isDue() {
		earlier = earlier.previous
	}
	switch {
	case !e.isWanted:
		o.trace.fail("unwanted: %v is applied", e)
	case e.isApplied && o.has("tx"):
		o.trace.fail("twice: %v is applied again", e)
	case earlier != nil && !earlier.isApplied && !e.maySkip:
		o.trace.fail("gap: %v is applied, but %v is not", e, earlier)
	}
	o.applications++
	e.isApplied, e.wasApplied, e.turn = true, true, o.applications
}

func (o *oracle) checkCommitted(e *event) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !e.wasApplied {
		o.trace.fail("early AfterCommit: %v", e)
	}
}

// checkComplete returns an error unless the read model is right.
func (o *oracle) checkComplete() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.events {
		if e.needsRow() && !e.isApplied {
			return fmt.Errorf("lost: %v has no row", e)
		}
		// Without transactions events are repeated, but a handler that overwrites its row must end with the newest one.
		earlier := e.previous
		sharesRow := !o.has("tx") && earlier != nil && earlier.stream == e.stream
		if sharesRow && earlier.isDue() && e.isDue() && earlier.turn > e.turn {
			return fmt.Errorf("overwritten: %v was last applied after %v", earlier, e)
		}
	}
	return nil
}

// where returns the events that match, in the order in which they were written.
func (o *oracle) where(matches func(*event) bool) (events []*event) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.events {
		if matches(e) {
			events = append(events, e)
		}
	}
	return events
}

// visible returns the events that each node must show by now. A follower lags, and so does a leader that is cut off;
// see the comment of eventstore.RequireLeader.
func (o *oracle) visible() []*event {
	o.mu.Lock()
	until := time.Now()
	if until.Before(o.staleUntil) {
		until = o.staleSince.Add(-time.Second)
	} else if o.has("follower") {
		until = until.Add(-time.Second)
	}
	o.mu.Unlock()
	return o.where(func(e *event) bool { return !e.storedAt.IsZero() && !e.storedAt.After(until) })
}

// confirm checks the claim of a method that those of the events have rows for which isClaimed is true. A row that was
// lost or reset counts if the caller cannot know that yet, as the comments of WaitFor and CatchUp say.
func (o *oracle) confirm(method string, by *process, knownLosses int64, events []*event, isClaimed func(*event) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.confirmations++
	o.hasStart = o.hasStart || method == "CatchUp"
	for _, e := range events {
		isLostUnseen := e.wasApplied && knownLosses != o.losses.Load()
		if isClaimed(e) && !e.isApplied && !isLostUnseen {
			o.trace.fail("early %s: %s confirms %v (removed %t, failed %t)", method, by.name, e, e.isRemoved, e.maySkip)
		}
	}
}
