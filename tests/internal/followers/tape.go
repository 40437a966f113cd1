package followers

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/subscription"
)

// entryKind is what an entry of the tape says.
type entryKind string

const (
	begins    entryKind = "begins"  // reading after checkpoint
	delivered entryKind = "gets"    // events to the handler
	finished  entryKind = "handled" // events, by the handler
	failed    entryKind = "failed"  // events, by the handler
	saves     entryKind = "saves"   // checkpoint: the store is called
	saved     entryKind = "saved"   // checkpoint: the store has confirmed it
	notified  entryKind = "notice"  // a notice of the subscription
	missed    entryKind = "missed"  // count events up to checkpoint, according to an error
	owns      entryKind = "owns"    // the name from now on
	rests     entryKind = "rests"   // with checkpoint, until it resumes
	resumes   entryKind = "resumes"
	patched   entryKind = "patched" // up to checkpoint; the patch was to end at from
	replays   entryKind = "replays" // the event before checkpoint, which was skipped
	replayed  entryKind = "has replayed"
	refuses   entryKind = "refuses to replay"
	happened  entryKind = "plan:"     // a step of the plan
	truncates entryKind = "truncates" // the events before checkpoint
)

// entry is a line of the tape.
type entry struct {
	at         time.Duration
	leg        *Leg // nil for the steps of the plan
	kind       entryKind
	checkpoint eventstore.Checkpoint
	from       eventstore.Checkpoint // the start of a gap, or the requested end of a patch
	events     []eventCopy
	notice     subscription.Kind
	count      int64
	since      time.Duration
	text       string
	acked      int // how many expected events were written by then
}

// eventCopy is a copy of what a follower has received.
type eventCopy struct {
	checkpoint eventstore.Checkpoint
	stream     string // the stream of the event itself, also for a link
	text       string
	data       string // the data of the event itself, also for a link
	ours       bool   // the plan has written it
}

func copyEvent(e eventstore.ResolvedEvent) eventCopy {
	s := eventCopy{checkpoint: e.Checkpoint(), ours: ours(e)}
	for _, record := range []*eventstore.Event{e.Link, e.Event} {
		if record != nil {
			s.stream, s.data = record.Stream, string(record.Data)
			if s.text != "" {
				s.text += " -> "
			}
			s.text += fmt.Sprintf("%d@%s %s %s", record.Number, record.Stream, record.Type, record.Data)
		}
	}
	return s
}

// tape records everything that happens in a run, in order.
type tape struct {
	mu      sync.Mutex // guards the fields below
	started time.Time
	entries []entry
	acked   int
	changed chan struct{} // closed at the next entry
	legs    int
}

func newTape() *tape { return &tape{started: time.Now(), changed: make(chan struct{})} }

func (t *tape) add(e entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wrap(e)
}

func (t *tape) wrap(e entry) {
	e.at, e.acked = time.Since(t.started), t.acked
	e.events = slices.Clone(e.events)
	t.entries = append(t.entries, e)
	close(t.changed)
	t.changed = make(chan struct{})
}

// waitFor waits until wanted returns true for the entries. It returns false if this takes longer than limit.
func (t *tape) waitFor(limit time.Duration, wanted func([]entry) bool) bool {
	late := time.After(limit)
	for {
		t.mu.Lock()
		ok, changed := wanted(t.entries), t.changed
		t.mu.Unlock()
		if ok {
			return true
		}
		select {
		case <-changed:
		case <-late:
			return false
		}
	}
}

func (t *tape) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var b strings.Builder
	for _, e := range t.entries {
		fmt.Fprintf(&b, "%12v ", e.at)
		if e.leg != nil {
			fmt.Fprintf(&b, "%s ", e.leg)
		}
		b.WriteString(string(e.kind))
		switch e.kind {
		case delivered, finished, failed:
			for _, s := range e.events {
				fmt.Fprintf(&b, " [%v: %s]", s.checkpoint, strings.TrimSpace(s.text))
			}
		case begins, saves, saved, rests, patched, replays, replayed, refuses:
			fmt.Fprintf(&b, " %v", e.checkpoint)
		case notified:
			fmt.Fprintf(&b, " %v at %v", e.notice, e.checkpoint)
		case missed:
			fmt.Fprintf(&b, " %d from %v until %v", e.count, e.from, e.checkpoint)
		default:
		}
		if e.text != "" {
			b.WriteString(" " + e.text)
		}
		b.WriteString("\n")
	}
	return b.String()
}

// Leg is the way of a follower from one checkpoint on, until it ends or starts again elsewhere. Its entries go to the
// tape unless its process was killed.
type Leg struct {
	life   *Life
	name   string // the name under which its checkpoint is stored
	number int
	leased time.Duration // when it got its lease, if there is one
	only   string        // the only stream whose events it gets; "" means all
	aside  bool          // belongs to a patch or a replay, which also run while the listener is paused
}

// wants reports whether the leg must get an event.
func (l *Leg) wants(s eventCopy) bool { return l.only == "" || s.stream == l.only }

// String returns the name, the life and the number of the leg.
func (l *Leg) String() string {
	return fmt.Sprintf("%s (%s, leg %d)", l.name, l.life.name, l.number)
}

func (l *Leg) record(e entry) {
	t := l.life.tape
	t.mu.Lock()
	defer t.mu.Unlock()
	if !l.life.isDead() {
		e.leg = l
		t.wrap(e)
		if e.kind == finished || e.kind == begins {
			l.life.process.remember(l.name, e.checkpoint)
		}
	}
}

// Notice records a notice. Use it as Config.OnNotice.
func (l *Leg) Notice(n subscription.Notice) {
	text := ""
	if n.Err != nil {
		text = n.Err.Error()
	}
	l.record(entry{kind: notified, notice: n.Kind, checkpoint: n.Checkpoint, text: text})
}

// Missed records that events were dropped, according to the error that the follower has got.
func (l *Leg) Missed(count int64, from, until eventstore.Checkpoint) {
	l.record(entry{kind: missed, count: count, from: from, checkpoint: until})
}
