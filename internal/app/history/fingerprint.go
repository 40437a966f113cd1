// Package history detects whether a server still has the events that a reader has passed. It loses them when a backup
// is restored, or when a leader steps down after delivering events that were not replicated. New events then reuse the
// numbers and positions of the lost events, so a checkpoint alone cannot reveal the change.
//
// A reader keeps the fingerprint of a record at or just before its checkpoint, and compares it with the server on each
// new connection. That is sufficient, because a server closes its connections before it truncates its log.
package history

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/client/fingerprint"
)

// Fingerprint identifies a record of a stream or of $all. The zero value identifies none.
type Fingerprint = fingerprint.Fingerprint[eventstore.Checkpoint]

// Point is a checkpoint together with the fingerprint of a record before it, if that is known.
type Point struct {
	Checkpoint  eventstore.Checkpoint
	Fingerprint Fingerprint
}

// After returns the point after an event.
func After(e *eventstore.ResolvedEvent) (p Point) {
	p.setAfter(e)
	return p
}

// setAfter is After for each event of a reader. It works in place, because copying a Point costs more than filling it.
func (p *Point) setAfter(e *eventstore.ResolvedEvent) {
	o := e.Original()
	p.Checkpoint = e.Checkpoint()

	m := &p.Fingerprint
	*m = Fingerprint{}
	m.At = eventstore.At(o.Number)
	m.ID = o.ID
	m.IsLarge = len(o.Data)+len(o.Metadata) >= fingerprint.LargeRecord
	m.Projection, m.Epoch = epochOf(e)
	if e.All {
		m.At = eventstore.AtPosition(e.Position)
		m.SetCreated(o.Stream, o.Created)
	}
	if e.Link != nil && e.Event != nil {
		m.SetTarget(e.Link.Data, e.Event.ID, len(e.Event.Data)+len(e.Event.Metadata))
	}
}

// ID returns the text in which a store keeps the fingerprint, or "" if there is none:
//
//	after 41,at 41,<id>[,<id of the target>][,large][,<projection>:<epoch>][,ms=<time of a record of $all>]
//
// The text begins with the checkpoint, so that it has no effect after a person or an earlier release has changed only
// the checkpoint.
func (p Point) ID() string {
	m := &p.Fingerprint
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
	if m.Created > 0 {
		fields = append(fields, timeField+strconv.FormatInt(m.Created, 10))
	}
	return strings.Join(fields, ",")
}

const timeField = "ms="

// Parse decodes the text that Point.ID returns. The point has no fingerprint if id is malformed or belongs to another
// checkpoint. Unknown fields at the end are ignored.
func Parse(at eventstore.Checkpoint, id string) Point {
	fields := strings.Split(id, ",")
	var m Fingerprint
	if len(fields) < 3 || fields[0] != at.String() || m.At.UnmarshalText([]byte(fields[1])) != nil ||
		m.ID.UnmarshalText([]byte(fields[2])) != nil || m.At.IsStart() || m.At.Exclusive() || !ordering.Before(m.At, at) {
		return Point{Checkpoint: at}
	}

	for _, field := range fields[3:] {
		if target, err := uuid.Parse(field); err == nil {
			m.Target = target
		}
		if projection, epoch := parseEpoch([]byte(field)); projection != 0 {
			m.Projection = projection
			m.Epoch = epoch
		}
		if created, ok := strings.CutPrefix(field, timeField); ok {
			m.Created, _ = strconv.ParseInt(created, 10, 64)
		}
		m.IsLarge = m.IsLarge || field == "large"
	}
	return Point{at, m}
}
