package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/protocol/index"
)

// ListenerReport is the state of one listener, with more detail than a Report has.
type ListenerReport struct {
	Item

	Time  time.Time
	Notes []string // what could not be checked, and why

	IsReport   bool                  // its record comes from Config.Report, and not from a StreamStore
	Written    time.Time             // of that record
	Owner      string                // the instance that has written it, if the record names one
	State      string                // at that time, such as "caught up"; empty if it is not known, or no longer true
	Checkpoint eventstore.Checkpoint // how far it has got; with partitions, the slowest one
	Partitions int                   // 0 if it has none, or an earlier release has written the record

	AllCauses     []Cause // with their events
	FailureStream string  // for listener.Failures, if its policy has one
	FailuresErr   error   // why not all of those were read
}

// CheckListener is like Check for the listener whose checkpoint or report is in a stream. Its error matches
// eventstore.ErrStreamNotFound if the stream has neither. s.Client must not be nil.
func (c *Checker) CheckListener(ctx context.Context, s Server, stream string) (ListenerReport, error) {
	var r ListenerReport
	var readErr error
	report, err := c.inTurn(ctx, s, func(ctx context.Context, k *check) {
		k.named = []string{stream}
		r, readErr = k.checkOnly(ctx, stream)
	})
	if err != nil {
		return ListenerReport{}, err
	}
	r.Time = report.Time
	r.Notes = report.Notes
	return r, readErr
}

func (k *check) checkOnly(ctx context.Context, stream string) (ListenerReport, error) {
	l := stored{stream: stream}
	if stream != "" && stream != eventstore.AllStreams {
		err := k.read(ctx, &l)
		if err != nil {
			return ListenerReport{}, err
		}
	}
	if l.written.IsZero() {
		return ListenerReport{}, fmt.Errorf("no listener has a report or a checkpoint in %.200q: %w", stream, eventstore.ErrStreamNotFound)
	}
	r := k.checkListener(ctx, l)
	k.checkSource(ctx, &r.Item)
	return r, nil
}

// checkSource is checkSources for an item whose report has no projections.
func (k *check) checkSource(ctx context.Context, item *Item) {
	name := index.ProjectionOf(item.Stream)
	if name == "" || item.Problem {
		return
	}
	leader, err := k.Admin(ctx)
	if err != nil {
		k.fail("Projections", err)
		return
	}
	list, isListed := k.listProjections(ctx, leader)
	isInUse := slices.ContainsFunc(list, func(p admin.Projection) bool { return p.Name == name && !isUnused(&p) })
	if isListed && !isInUse {
		item.setNoProjection(name)
	}
}

// describe adds what the record of a listener says.
func (r *ListenerReport) describe(l *stored) {
	r.IsReport = l.isReport()
	r.Written = l.written
	r.Owner = l.Owner
	r.State = l.state(r.Verdict)
	switch {
	case l.Listener != nil:
		r.Checkpoint = checkpoints.WithoutSuffix(l.Position())
		r.Partitions = l.Listener.Partitions
		r.FailureStream = l.Listener.Failures
	case l.Checkpoint != nil:
		r.Checkpoint = checkpoints.WithoutSuffix(*l.Checkpoint)
	}
}

// state also names the states for which a record has no word. It is empty if the record says that all is well, and the verdict
// has disproved that.
func (l *stored) state(verdict string) string {
	d := l.Listener
	switch {
	case d != nil && d.IsInactive():
		return d.State
	case l.isStopped():
		return Stopped
	case d == nil:
		return ""
	case d.State != "" && d.State != checkpoints.CaughtUp:
		return d.State
	case d.State == "" && d.Stuck != "":
		return stuck
	case verdict == Stalled:
		return ""
	}
	return cmp.Or(d.State, "working")
}
