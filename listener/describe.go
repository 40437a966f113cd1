package listener

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/redact"
)

// describedKey is the key under which the context of Run has the tracker of its listener, so that a StreamStore can describe it,
// also through stores that wrap it. It has the name, because a handler or a patch can save other checkpoints with that context.
type describedKey struct{ name string }

// failedKey is true in the context with which a listener releases its lease, if Run is about to return an error.
type failedKey struct{}

// observation is what a listener follows and does, with the facts from which that was derived.
type observation struct {
	checkpoints.Listener

	status                Status
	hasCheckpoint, isBusy bool
}

func (t *tracker) observe() observation {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.fullStatus()
	d := t.describe(&s)
	switch {
	case s.State == StatePaused:
	case t.cfg.OnInit != nil && !t.now.hasCheckpoint:
		d.State = checkpoints.Starting
	case t.sub != nil && t.sub.Stats().Live && s.Lag == 0 && !t.backlog.isBusy:
		d.State = checkpoints.CaughtUp
	}
	if t.sub != nil {
		handled := s.Checkpoint
		if d.Picks { // a monitor cannot tell which events are left out, and would count them as waiting
			handled = t.passed()
		}
		addProgress(&d, &s, handled)
	}
	return observation{Listener: d, status: s, hasCheckpoint: t.now.hasCheckpoint, isBusy: t.backlog.isBusy}
}

// observe is that of the tracker, or describes all partitions. An instance that leaves that to another one is like a standby.
func (l *Listener) observe() observation {
	if l.parts == nil {
		return l.tracker.observe()
	}
	all := l.crew.Load()
	if !all.reports {
		seen := l.tracker.observe()
		seen.status.State, seen.hasCheckpoint = StateWaiting, false
		return seen
	}
	s, handled := l.partitionsStatus()
	s.Handled = all.handled
	if s.State == StateWaiting { // it has no partition
		s.State = StateFollowing
	}
	d := l.describe(&s)
	if d.State == "" && s.Progress == 1 {
		d.State = checkpoints.CaughtUp
	}
	addProgress(&d, &s, handled)
	return observation{Listener: d, status: s, hasCheckpoint: true, isBusy: d.State == ""}
}

// describe says what the listener follows, and what keeps it from that.
func (s *settings) describe(status *Status) checkpoints.Listener {
	filter, fits := checkpoints.FilterOf(s.filter)
	d := checkpoints.Listener{
		Name: s.cfg.Name, Stream: s.cfg.Stream, From: s.cfg.From, Filter: filter, Picks: !fits || s.cfg.Pick != nil, Failures: s.cfg.failureStream(),
	}
	if status.State == StatePaused {
		d.State = checkpoints.Paused
	}
	if status.State != StateWaiting && status.Problem != "" { // otherwise the problem is the lease, which it gets with this record
		d.Problem, d.Stuck = status.Problem, status.Stuck
		if status.Problem != problemTexts[eventsHeld].what { // their errors are in d.Failures
			d.Error = shortError(status.LastError)
		}
	}
	return d
}

func addProgress(d *checkpoints.Listener, s *Status, handled eventstore.Checkpoint) {
	d.Handled = &handled
	if d.State != checkpoints.CaughtUp {
		d.Progress, d.Remaining = math.Floor(s.Progress*1000)/1000, int64(s.Remaining/time.Second)
	}
}

// shortError returns the text that a record stores for an error, which may be nil. It is short because each record repeats it.
func shortError(err error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprintf("%.500s", redact.Error(err))
}

// withListener adds the description of a listener to the record that follows last. If ctx is not that of the listener, it keeps
// what the listener follows.
func withListener(ctx context.Context, name string, last, next record) record {
	t, isListener := ctx.Value(describedKey{name}).(*tracker)
	switch {
	case isListener:
		seen := t.observe()
		next.Listener = &seen.Listener
		if ctx.Value(failedKey{}) == true {
			next.Listener.State = checkpoints.Failed
		}
	case last.Listener != nil:
		d := last.Listener
		next.Listener = &checkpoints.Listener{Name: d.Name, Stream: d.Stream, From: d.From, Filter: d.Filter, Picks: d.Picks, Failures: d.Failures}
	default:
		return next
	}
	continueFrom(&last, &next)
	return next
}

// continueFrom completes the description in next with what depends on the record before it.
func continueFrom(last, next *record) {
	d := next.Listener
	if d.Handled != nil && next.Checkpoint != nil && !ordering.After(*d.Handled, *next.Checkpoint) {
		d.Handled = nil
	}
	if last.Listener == nil || hasMoved(last, next) {
		d.Advanced = time.Now().UTC().Truncate(time.Millisecond)
		return
	}
	was, reached := last.Listener, last.Reached()
	d.Advanced = was.Advanced
	if ordering.After(reached, next.Position()) {
		d.Furthest = &reached
	}
	if was.Stuck != "" && d.Problem == "" && d.State != checkpoints.CaughtUp { // the lease changes hands, or the listener has restarted
		d.Problem, d.Stuck, d.Error = was.Problem, was.Stuck, cmp.Or(d.Error, was.Error)
	}
}

// hasMoved reports whether a listener has got further than ever, or was set back on purpose.
func hasMoved(last, next *record) bool {
	switch {
	case ordering.After(next.Position(), last.Reached()):
		return true
	case last.Reached().IsEnd(): // it is Config.From, and nothing is after it
		return !next.Position().IsEnd()
	case last.Checkpoint == nil:
		return false
	}
	return next.Checkpoint == nil || ordering.After(*last.Checkpoint, *next.Checkpoint)
}
