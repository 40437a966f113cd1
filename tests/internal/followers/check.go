package followers

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/subscription"
)

// Rules are the rules that the followers of a kind must obey. In addition, every follower must get all events in
// order.
type Rules struct {
	Shared bool // the processes share one checkpoint; otherwise each has its own
	Loose  bool // only the names that were passed to Life.Completes must reach the end
	Once   bool // the process keeps its checkpoint itself, so no event may be handled twice
	Live   bool // starts at the end
	Keyed  bool // only events of the same stream must be in order
	AtOnce int  // calls of the handler at the same time; 0 means one
	Batch  int  // most events in one call; 0 means one
	GiveUp int  // the number of failures after which an event is skipped; 0 means never
	// Effects means that the stored effects are checked instead of the calls of the handlers, because a transaction
	// can be undone.
	Effects  bool
	Remote   bool // the store is reached over the connections that fail
	Leased   bool // only one of the processes with the same checkpoint works at a time
	Alone    bool // only one handler of a process runs at a time, also during a patch or a replay
	Patched  bool // the listener is patched during the run
	Replayed bool // skipped events are replayed, and all of them must be handled in the end
}

// check returns a description of the first mistake in a run, or "".
func (r *Run) check() string {
	if len(r.problems) > 0 {
		return strings.Join(r.problems, "\n")
	}
	if wrong := r.checkTruth(); wrong != "" {
		return wrong
	}
	if wrong := r.checkEffects(); wrong != "" {
		return wrong
	}
	c := checker{Run: r, nameState: make(map[string]*nameState), legs: make(map[*Leg]*legState), paused: make(map[*Life]bool), busy: make(map[*Life]*Leg)}
	for i := range r.tape.entries {
		e := &r.tape.entries[i]
		if e.leg == nil && e.kind != truncates {
			continue
		}
		if wrong := c.checkEntry(e); wrong != "" {
			return fmt.Sprintf("%v %v: %s", e.at, e.leg, wrong)
		}
	}
	for name, f := range c.nameState {
		first := max(f.first, c.exited)
		if i := slices.Index(f.done[first:], false); r.mustComplete[name] && i >= 0 && !r.rules.Effects {
			return fmt.Sprintf("%s: the event %s was never handled", name, r.sourceEvents[first+i].text)
		}
		wrong := c.checkSkipped(f)
		if r.rules.Replayed {
			wrong = c.allReplayed(f)
		}
		if wrong != "" {
			return name + ": " + wrong
		}
	}
	return ""
}

// checkSkipped checks that exactly the events that have failed often enough are stored as failures.
func (c *checker) checkSkipped(f *nameState) string {
	left := make(map[int]bool)
	for _, checkpoint := range c.givenUp {
		at, err := c.index(checkpoint)
		if err != nil || at == 0 {
			return fmt.Sprintf("the failure of the event before %v is stored, but there is no such event (error: %v)", checkpoint, err)
		}
		left[at-1] = true
		if !f.left[at-1] {
			return fmt.Sprintf("the event %s was skipped before it had failed often enough", c.sourceEvents[at-1].text)
		}
	}
	for i := range f.left {
		if !f.handled[i] && !left[i] {
			return fmt.Sprintf("the event %s was skipped, but its failure is not stored", c.sourceEvents[i].text)
		}
	}
	return ""
}

// checkTruth compares the events in the source with those that were written. If they differ, the other checks mean
// nothing.
func (r *Run) checkTruth() string {
	var got []string
	for _, s := range r.sourceEvents {
		if s.ours {
			got = append(got, s.data)
		}
	}
	if !slices.Equal(got, r.wanted) {
		return fmt.Sprintf("the source has the events %v, expected %v", got, r.wanted)
	}
	return ""
}

// checker goes through the tape and checks each entry.
type checker struct {
	*Run
	nameState map[string]*nameState
	legs      map[*Leg]*legState
	paused    map[*Life]bool
	busy      map[*Life]*Leg // the leg whose handler runs, if only one may run at a time
	exited    int            // the events before this index were truncated
}

// nameState is how far the events have been handled under one name.
type nameState struct {
	first         int // the index of the first event that must be delivered
	known         bool
	done          []bool // handled, or skipped after enough failures
	handled, left map[int]bool
	saved         int // the store certainly has all events before this index
}

// legState is the progress of a leg.
type legState struct {
	started       bool // its first event is known
	first         int
	since         int // the index after the events that were written when it last began to catch up
	states        map[int]*state
	parallelCalls int
	live          bool
	saved         int
	stale         bool // another process has the lease
	late          bool // the other process had it before this one began to save
}

type state struct {
	inFlight bool
	handled  bool
	// done means that the checkpoint may pass the event. After enough failures it can still come again, because a
	// failure does not count if the store fails right afterwards.
	done     bool
	failures int
}

// index returns the number of events before a checkpoint.
func (r *Run) index(checkpoint eventstore.Checkpoint) (int, error) {
	if checkpoint.IsEnd() {
		return 0, fmt.Errorf("unexpected checkpoint %q", checkpoint)
	}
	for i, s := range r.sourceEvents {
		c, err := s.checkpoint.Compare(checkpoint)
		if err != nil {
			return 0, err
		}
		if c > 0 {
			return i, nil
		}
	}
	return len(r.sourceEvents), nil
}

// indexAfterWritten returns the index after the first n events that the plan has written.
func (r *Run) indexAfterWritten(n int) int {
	if r.source.projections {
		return 0 // the server writes the links later
	}
	for i, s := range r.sourceEvents {
		if n == 0 {
			return i
		}
		if s.ours {
			n--
		}
	}
	return len(r.sourceEvents)
}

func (c *checker) checkEntry(e *entry) string {
	if e.kind == truncates {
		return c.addTruncation(e)
	}
	f, p := c.nameState[e.leg.name], c.legs[e.leg]
	if f == nil {
		f = &nameState{done: make([]bool, len(c.sourceEvents)), handled: make(map[int]bool), left: make(map[int]bool)}
		c.nameState[e.leg.name] = f
	}
	if p == nil {
		p = &legState{states: make(map[int]*state), since: c.indexAfterWritten(e.acked)}
		c.legs[e.leg] = p
	}
	switch e.kind {
	case begins:
		if e.checkpoint.IsEnd() { // the store has no checkpoint yet, even if a notice reported one
			f.known = false
			return ""
		}
		return c.checkStart(f, p, e)
	case delivered:
		return c.checkDelivery(f, p, e)
	case finished:
		return c.finishHandler(p, e, func(i int, s *state) {
			s.handled, s.done = true, true
			f.handled[i], f.done[i] = true, true
		})
	case failed:
		return c.finishHandler(p, e, func(i int, s *state) {
			s.failures++
			if c.rules.GiveUp > 0 && s.failures >= c.rules.GiveUp {
				s.done, f.done[i], f.left[i] = true, true, true
			}
		})
	case missed:
		return c.checkMissed(f, p, e)
	case saves:
		p.late = p.stale
		return c.checkSave(f, p, e)
	case saved:
		at, err := c.index(e.checkpoint)
		if err != nil {
			return err.Error()
		}
		if p.late {
			return fmt.Sprintf("saved its checkpoint (%v) after another process had got the lease", e.checkpoint)
		}
		f.saved = max(f.saved, at)
	case owns:
		for leg, p := range c.legs { // the legs that got their lease earlier
			if leg.name == e.leg.name && leg.life.name != e.text && leg.leased < e.since {
				p.stale = true
			}
		}
	case rests:
		c.paused[e.leg.life] = true
		if e.checkpoint.IsEnd() { // it has not started yet
			return ""
		}
		return c.checkBefore(f, e)
	case resumes:
		c.paused[e.leg.life] = false
	case patched:
		return c.checkPatch(f, p, e)
	case replays, replayed, refuses:
		return c.checkReplay(f, e)
	case notified:
		return c.checkNotice(p, e)
	default:
	}
	return ""
}

func (c *checker) checkStart(f *nameState, p *legState, e *entry) string {
	at, err := c.index(e.checkpoint)
	if err != nil {
		return err.Error()
	}
	if at < f.saved {
		return fmt.Sprintf("starts %v, but the saved checkpoint is %v", e.checkpoint, c.sourceEvents[f.saved-1].checkpoint)
	}
	if !f.known {
		f.known, f.first = true, at
	}
	p.started, p.first, p.saved = true, at, at
	for i := max(f.first, c.exited); i < at && c.rules.Once; i++ {
		if !f.done[i] {
			return fmt.Sprintf("starts %v, but the event %s was never handled", e.checkpoint, c.sourceEvents[i].text)
		}
	}
	return ""
}

func (c *checker) checkDelivery(f *nameState, p *legState, e *entry) string {
	if len(e.events) > max(1, c.rules.Batch) {
		return fmt.Sprintf("got %d events at once, expected at most %d", len(e.events), max(1, c.rules.Batch))
	}
	if wrong := c.checkAlone(e); wrong != "" {
		return wrong
	}
	if c.paused[e.leg.life] && !e.leg.aside {
		return fmt.Sprintf("got %s while it was paused", e.events[0].text)
	}
	if p.stale && !e.leg.life.wasPaused {
		return fmt.Sprintf("got %s while another process had the lease", e.events[0].text)
	}
	if p.parallelCalls++; p.parallelCalls > max(1, c.rules.AtOnce) {
		return fmt.Sprintf("%d calls of the handler at once, expected at most %d", p.parallelCalls, max(1, c.rules.AtOnce))
	}
	for _, s := range e.events {
		i, err := c.index(s.checkpoint)
		if err != nil {
			return err.Error()
		}
		i--
		if i < 0 || c.sourceEvents[i] != s {
			return fmt.Sprintf("got %v %s, but the source has no such event", s.checkpoint, s.text)
		}
		if !p.started { // starts at the end
			p.started, p.first = true, i
			if !f.known {
				f.known, f.first = true, i
			}
		}
		st := p.states[i]
		if st == nil {
			st = &state{}
			p.states[i] = st
		}
		switch {
		case i < p.first:
			return fmt.Sprintf("got %s, but has started after it", s.text)
		case st.inFlight:
			return fmt.Sprintf("got %s again while its handler was still running", s.text)
		case c.rules.Effects: // the event may come again, because the transaction may have been undone
		case st.handled, c.rules.Once && f.done[i]:
			return fmt.Sprintf("got %s again, but has already handled it", s.text)
		}
		for j := max(p.first, c.exited); j < i && !c.rules.Effects; j++ {
			if c.rules.Keyed && c.sourceEvents[j].stream != s.stream || !e.leg.wants(c.sourceEvents[j]) {
				continue
			}
			if before := p.states[j]; before == nil || !before.done && !slices.Contains(e.events, c.sourceEvents[j]) {
				return fmt.Sprintf("got %s, but has not handled %s before it", s.text, c.sourceEvents[j].text)
			}
		}
		st.inFlight = true
	}
	return ""
}

func (c *checker) finishHandler(p *legState, e *entry, each func(int, *state)) string {
	p.parallelCalls--
	delete(c.busy, e.leg.life)
	for _, s := range e.events {
		i, err := c.index(s.checkpoint)
		if err != nil || p.states[i-1] == nil || c.sourceEvents[i-1] != s {
			return fmt.Sprintf("finished %s, but did not get it (error: %v)", s.text, err)
		}
		p.states[i-1].inFlight = false
		each(i-1, p.states[i-1])
	}
	return ""
}

// checkMissed checks a notice about missed events. Their number and their place in the stream must be right.
func (c *checker) checkMissed(f *nameState, p *legState, e *entry) string {
	from, err := c.index(e.from)
	until, err2 := c.index(e.checkpoint)
	if err := errors.Join(err, err2); err != nil {
		return err.Error()
	}
	var lost int64
	for i := p.first; i < until; i++ {
		if p.states[i] != nil || !e.leg.wants(c.sourceEvents[i]) {
			continue
		}
		if i < from {
			return fmt.Sprintf("missed %s, but the notice says that the gap starts %v", c.sourceEvents[i].text, e.from)
		}
		p.states[i], f.done[i] = &state{done: true}, true
		lost++
	}
	if lost != e.count {
		return fmt.Sprintf("the notice says that %d events were missed, expected %d", e.count, lost)
	}
	return ""
}

func (c *checker) checkSave(f *nameState, p *legState, e *entry) string {
	at, err := c.index(e.checkpoint)
	if err != nil {
		return err.Error()
	}
	if !p.started { // starts at the end
		if at < p.since {
			return fmt.Sprintf("starts %v, which is before events that were already stored", e.checkpoint)
		}
		p.started, p.first = true, at
		if !f.known {
			f.known, f.first = true, at
		}
	}
	if at < p.saved {
		return fmt.Sprintf("saves a checkpoint (%v) after a higher one", e.checkpoint)
	}
	p.saved = at
	return c.checkBefore(f, e)
}

// checkBefore checks that all events before the checkpoint of an entry were handled.
func (c *checker) checkBefore(f *nameState, e *entry) string {
	at, err := c.index(e.checkpoint)
	if err != nil {
		return err.Error()
	}
	for i := max(f.first, c.exited); i < at; i++ {
		if !f.done[i] {
			return fmt.Sprintf("%s a checkpoint (%v), but the event %s was never handled", e.kind, e.checkpoint, c.sourceEvents[i].text)
		}
	}
	return ""
}

func (c *checker) checkNotice(p *legState, e *entry) string {
	switch e.notice {
	case subscription.NoticeCaughtUp:
		if p.live {
			return "got CaughtUp twice in a row"
		}
		p.live = true
		for i := max(p.first, c.exited); i < p.since && p.started && !c.rules.Effects; i++ {
			if st := p.states[i]; st == nil || !st.done {
				return fmt.Sprintf("got CaughtUp before it had handled %s", c.sourceEvents[i].text)
			}
		}
	case subscription.NoticeFellBehind:
		if !p.live {
			return "got FellBehind, but had not caught up"
		}
		if p.live, p.since = false, 0; c.rules.Once {
			// A listener gets the notice after it has handled the events before, so its time is not exact.
			p.since = c.indexAfterWritten(e.acked)
		}
	default:
	}
	return ""
}
