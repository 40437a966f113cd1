package faultnet

import (
	"fmt"
	"strings"
	"sync"
	"time"
)

// traceLength is how many entries a trace keeps.
const traceLength = 256

// trace keeps the last faults and events.
type trace struct {
	start time.Time

	mu      sync.Mutex // guards the fields below
	entries [traceLength]entry
	count   int
	fired   int
}

// entry is a fault or an event.
type entry struct {
	at     time.Duration
	conn   int
	text   string // describes an event; empty for a fault
	fault  Fault
	offset int64
	frame  int // 0: frames cannot be found any more
	pos    int64
}

func (t *trace) add(e entry) {
	e.at = time.Since(t.start)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.entries[t.count%traceLength] = e
	t.count++
	if e.fault.Kind != 0 {
		t.fired++
	}
}

func (t *trace) record(conn int, text string) { t.add(entry{conn: conn, text: text}) }

func (t *trace) faults() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.fired
}

// String lists the entries, the oldest first.
func (t *trace) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	first := max(t.count-traceLength, 0)
	var b strings.Builder
	fmt.Fprintf(&b, "%d faults happened; the last %d of %d entries:", t.fired, t.count-first, t.count)
	for i := first; i < t.count; i++ {
		b.WriteString("\n")
		t.entries[i%traceLength].write(&b)
	}
	return b.String()
}

func (e *entry) write(b *strings.Builder) {
	fmt.Fprintf(b, "%12v ", e.at.Round(time.Microsecond))
	if e.conn > 0 {
		fmt.Fprintf(b, "connection %d ", e.conn)
	}
	if e.text != "" {
		b.WriteString(e.text)
		return
	}
	fmt.Fprintf(b, "%s, byte %d", e.fault.At.Dir, e.offset)
	if e.frame > 0 {
		fmt.Fprintf(b, ", frame %d + %d", e.frame, e.pos)
	}
	fmt.Fprintf(b, ": %s", e.fault)
}
