// Package history detects whether a server still has the events that a reader has passed. It loses them when a backup
// is restored, or when a leader steps down after delivering events that were not replicated. New events then reuse the
// numbers and positions of the lost ones, so a checkpoint alone cannot reveal the change.
//
// A reader keeps a Mark, which identifies a record at or just before its checkpoint, and compares it with the server on
// each new connection. That is sufficient, because a server closes its connections before it truncates its log.
package history

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// Mark identifies a record of a stream or of $all. The zero value identifies none.
type Mark struct {
	At eventstore.Checkpoint // at the record
	ID uuid.UUID             // of the record, also if it is a link
	// Target is the ID of a link's target. It takes precedence over the link's own ID, because a projection that
	// rewrites a lost link gives it a new ID, and a program may derive the ID of a link from its number.
	Target  uuid.UUID
	IsLarge bool // see inTurn

	Projection, Epoch int // of the record of a stream, if a projection has written it
}

// largeRecord is the size from which a record is large. Hundreds of smaller ones fit into the send queue of a server.
const largeRecord = 16 << 10

func isLarge(e *eventstore.Event) bool { return len(e.Data)+len(e.Metadata) >= largeRecord }

// IsZero reports whether the mark identifies no record.
func (m *Mark) IsZero() bool { return m.ID == uuid.Nil }

// Point is a checkpoint with the mark of the history before it, if that is known.
type Point struct {
	Checkpoint eventstore.Checkpoint
	Mark       Mark
}

// After returns the point after an event.
func After(e *eventstore.ResolvedEvent) Point {
	o := e.Original()
	p := Point{e.Checkpoint(), Mark{At: eventstore.At(o.Number), ID: o.ID, IsLarge: isLarge(o)}}
	p.Mark.Projection, p.Mark.Epoch = epochOf(e)
	if e.All {
		p.Mark.At = eventstore.AtPosition(e.Position)
	}
	if e.Link != nil && e.Event != nil && !bytes.HasPrefix(bytes.TrimSpace(e.Link.Data), []byte("-")) { // -1 is the last event, which changes
		p.Mark.Target = e.Event.ID
		p.Mark.IsLarge = p.Mark.IsLarge || isLarge(e.Event)
	}
	return p
}

// ID returns the text in which a store keeps the mark, or "" if there is none:
//
//	after 41,at 41,<id>[,<id of the target>][,large][,<projection>:<epoch>]
//
// The text begins with the checkpoint, so that it has no effect after a person or an earlier release has changed only the
// checkpoint.
func (p Point) ID() string {
	m := &p.Mark
	if m.IsZero() {
		return ""
	}
	fields := []string{p.Checkpoint.String(), m.At.String(), m.ID.String()}
	if m.Target != uuid.Nil {
		fields = append(fields, m.Target.String())
	}
	if m.IsLarge {
		fields = append(fields, "large")
	}
	if m.Projection != 0 {
		fields = append(fields, fmt.Sprintf("%d:%d", m.Projection, m.Epoch))
	}
	return strings.Join(fields, ",")
}

// Parse is the opposite of Point.ID. The point has no mark if id is malformed or belongs to another checkpoint. Unknown
// fields at the end are ignored.
func Parse(at eventstore.Checkpoint, id string) Point {
	fields := strings.Split(id, ",")
	var m Mark
	if len(fields) < 3 || fields[0] != at.String() || m.At.UnmarshalText([]byte(fields[1])) != nil ||
		m.ID.UnmarshalText([]byte(fields[2])) != nil || m.At.IsStart() || m.At.Exclusive() || !ordering.Before(m.At, at) {
		return Point{Checkpoint: at}
	}
	for _, field := range fields[3:] {
		if target, err := uuid.Parse(field); err == nil {
			m.Target = target
		}
		if projection, epoch := parseEpoch([]byte(field)); projection != 0 {
			m.Projection, m.Epoch = projection, epoch
		}
		m.IsLarge = m.IsLarge || field == "large"
	}
	return Point{at, m}
}
