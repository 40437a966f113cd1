package listener

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// describedKey is the key under which the context of Run has the tracker of its listener, so that a StreamStore can describe it,
// also through stores that wrap it. It has the name, because a handler or a patch can save other checkpoints with that context.
type describedKey struct{ name string }

// failedKey is true in the context with which a listener releases its lease, if Run is about to return an error.
type failedKey struct{}

// describe returns what the listener follows and does.
func (t *tracker) describe() *checkpoints.Listener {
	filter, fits := checkpoints.FilterOf(t.filter)
	d := &checkpoints.Listener{Name: t.cfg.Name, Stream: t.cfg.Stream, From: t.cfg.From, Filter: filter, Picks: !fits || t.cfg.Pick != nil}
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.fullStatus()
	switch {
	case t.cfg.OnInit != nil && !t.now.hasCheckpoint && s.State != StatePaused:
		d.State = checkpoints.Starting
	case s.State == StatePaused:
		d.State = checkpoints.Paused
	case t.sub != nil && s.Lag == 0 && s.Behind == 0:
		d.State = checkpoints.CaughtUp
	}
	if s.State != StateWaiting { // otherwise the problem is the lease, which it gets with this record
		d.Problem = s.Problem
	}
	if t.sub != nil {
		if d.Picks { // a monitor cannot tell which events are left out, and would count them as waiting
			s.Checkpoint = t.passed()
		}
		d.Handled = &s.Checkpoint
	}
	return d
}

// withListener adds the description of a listener to the record that follows last. If ctx is not that of the listener, it keeps
// what the listener follows.
func withListener(ctx context.Context, name string, last, next record) record {
	t, isListener := ctx.Value(describedKey{name}).(*tracker)
	switch was := last.Listener; {
	case isListener:
		next.Listener = t.describe()
		if ctx.Value(failedKey{}) == true {
			next.Listener.State = checkpoints.Failed
		}
	case was != nil:
		d := *was
		d.Handled, d.Furthest, d.State = nil, nil, ""
		next.Listener = &d
	default:
		return next
	}
	d := next.Listener
	if d.Handled != nil && next.Checkpoint != nil && !ordering.After(*d.Handled, *next.Checkpoint) {
		d.Handled = nil
	}
	if last.Listener == nil {
		d.Advanced = time.Now().UTC().Truncate(time.Millisecond)
		return next
	}
	d.Advanced = last.Listener.Advanced
	switch reached := last.Reached(); {
	case ordering.After(next.Position(), reached):
		d.Advanced = time.Now().UTC().Truncate(time.Millisecond)
	case last.Checkpoint != nil && (next.Checkpoint == nil || ordering.After(*last.Checkpoint, *next.Checkpoint)): // it was set back on purpose
	case ordering.After(reached, next.Position()):
		d.Furthest = &reached
	}
	return next
}
