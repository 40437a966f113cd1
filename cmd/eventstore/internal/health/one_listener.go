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

	IsReport   bool                  // the listener's record comes from Config.Report, not from a StreamStore
	Written    time.Time             // when the record was written
	Owner      string                // the instance that wrote the record, if known
	State      string                // the recorded state, such as "caught up"; empty if unknown or outdated
	Checkpoint eventstore.Checkpoint // the listener's position; with partitions, the slowest partition's
	Partitions int                   // 0 without partitions, or if an older release wrote the record

	AllCauses     []Cause // every error, each with its failed events
	FailureStream string  // the stream to pass to listener.Failures; empty if the policy has none
	FailuresErr   error   // set if not all failure records could be read

	Builds []Item // if the listener is a build of a model, the builds of that model, in the order of a Report

	stored storedListener // the last record that the check has read
}

// CheckListener returns the state of the listener whose checkpoint or report is in stream, within the same time limit
// as Check. For the name of a model, it returns the build that Check lists first. Its error matches
// eventstore.ErrStreamNotFound if it finds no such listener. s.Client must not be nil.
func (c *Checker) CheckListener(ctx context.Context, s Server, stream string) (ListenerReport, error) {
	var r ListenerReport
	var readErr error
	report, err := c.runExclusive(ctx, s, func(ctx context.Context, k *check) {
		k.requested = []string{stream}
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
	notFound := fmt.Errorf("no listener has a report or a checkpoint in %.200q: %w", stream, eventstore.ErrStreamNotFound)
	if stream == "" || stream == eventstore.AllStreams {
		return ListenerReport{}, notFound
	}

	found := k.readEach(ctx, k.requested)
	if needsBuilds(found) {
		found = k.addBuilds(ctx, found, k.projectionsForSearch(ctx))
	}
	switch {
	case found[0].readErr != nil:
		return ListenerReport{}, found[0].readErr
	case found[0].written.IsZero():
		return ListenerReport{}, notFound
	}

	reports := k.checkEach(ctx, found)
	slices.SortFunc(reports, func(a, b *ListenerReport) int { return compareItems(&a.Item, &b.Item) })
	r := reports[slices.IndexFunc(reports, func(r *ListenerReport) bool { return !r.stored.isUnrequested })]
	k.checkSource(ctx, &r.Item)

	if r.Model != "" {
		for _, build := range reports {
			r.Builds = append(r.Builds, build.Item)
		}
	}
	return *r, nil
}

// projectionsForSearch returns the server's projections, or nil if they cannot be listed. The search for listeners
// works without them, but may take longer.
func (k *check) projectionsForSearch(ctx context.Context) []admin.Projection {
	leader, err := k.Admin(ctx)
	if err != nil {
		return nil
	}
	list, _ := leader.Projections(ctx)
	return list
}

// checkSource flags a consumer whose stream, such as $ce-order, stays empty because the system projection that writes
// it has never run. It fetches the list of projections from the server.
func (k *check) checkSource(ctx context.Context, item *Item) {
	name := index.ProjectionOf(item.Stream)
	if name == "" || item.Problem {
		return
	}

	leader, err := k.Admin(ctx)
	if err != nil {
		k.markUnchecked("Projections", err)
		return
	}

	list, isListed := k.listProjections(ctx, leader)
	isInUse := slices.ContainsFunc(list, func(p admin.Projection) bool { return p.Name == name && !isUnused(&p) })
	if isListed && !isInUse {
		item.setNoProjection(name)
	}
}

// describe copies the details of a listener's stored record into the report.
func (r *ListenerReport) describe(l *storedListener) {
	r.stored = *l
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

// state returns one word for what the listener is doing, to show to the user. It is usually the state that the listener
// has recorded. We infer "stopped", "stuck" and "working" ourselves. verdict is the health check's result.
func (l *storedListener) state(verdict string) string {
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
	case verdict == Stalled: // the record says that all is well, but the check has found otherwise
		return ""
	}
	return cmp.Or(d.State, "working")
}
