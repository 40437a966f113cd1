package report

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/backlog"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/observe"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

const (
	reportInterval = 2 * time.Second  // shorter than the time for which "eventstore status" watches a listener
	calmBehind     = reportInterval   // up to which a listener under constant writes counts as caught up
	reportRecheck  = 10 * time.Second // how often an instance without a change reads the last report
	reportLimit    = 10 * time.Second // for one report
	lastReport     = time.Second      // how long the reports may delay the end of Run

	// A search for events that were left out ends after so many events or so much time. A report is cheaper than a longer one.
	searchLimit = 1000
	searchTime  = time.Second
)

// reporter implements Config.Report for one call of Run. One goroutine uses it at a time.
type reporter struct {
	cfg  *settings.Settings
	view *observe.View

	reported   activity // at the last report, even if that was left to another instance
	reportedAt time.Time
	checked    time.Time   // when that was, or when the last report was read
	seen       observation // the last one
	observedAt time.Time
	searched   eventstore.Checkpoint // up to which the last report has passed all events that a monitor counts
	failing    throttle.Reminder
}

// activity is what causes a report when it changes.
type activity struct {
	handled                    int64
	held                       int // the events of a held key move the checkpoint, although none is handled or fails
	since                      time.Time
	at                         eventstore.Checkpoint // zero if it has caught up, because it then only passes events that are left out
	state, problem, stuck, err string
}

// Start reports in the background, if Config.Report is set, until end is called with the result of Run.
func Start(ctx context.Context, v *observe.View) (end func(error)) {
	r := &reporter{cfg: v.Head().Settings, view: v}
	if !r.cfg.Report {
		return func(error) {}
	}
	running, stop := context.WithCancel(context.WithoutCancel(bookkeeping.Mark(ctx)))
	writing, cancel := timing.WithGrace(running, lastReport)
	var loop sync.WaitGroup
	loop.Go(func() {
		for pause.For(running, reportInterval) == nil {
			r.reportChange(writing)
		}
	})
	return func(err error) {
		defer cancel()
		stop()
		loop.Wait()
		seen := observeListener(writing, v)
		last, cancelLast := context.WithTimeout(context.WithoutCancel(running), lastReport)
		defer cancelLast()
		if r.cfg.Partitions == 0 { // otherwise observing the partitions may have used up the time
			last = writing
		}
		seen.State = checkpoints.Exited
		if err != nil {
			seen.State, seen.Error = checkpoints.Failed, shortError(err)
		}
		r.write(last, &seen, true)
	}
}

// AfterReset reports the checkpoint after a reset, in case no instance is running. One that is replaces the report.
func AfterReset(ctx context.Context, v *observe.View, at eventstore.Checkpoint) {
	r := reporter{cfg: v.Head().Settings, view: v}
	if !r.cfg.Report || v.Head().Tracker.Snapshot().IsRunning {
		return
	}
	seen := observation{Listener: observeListener(ctx, v).Listener, at: &at}
	seen.State = checkpoints.Exited
	seen.Handled = nil
	r.write(ctx, &seen, true)
}

// reportChange reports what has changed. The progress of a listener that has caught up is reported only every
// checkpoints.CalmReportInterval, because reports would otherwise be as many as its events.
func (r *reporter) reportChange(ctx context.Context) {
	if r.isCalm() {
		if time.Since(r.checked) >= reportRecheck {
			r.write(ctx, &r.seen, false)
			r.checked = time.Now()
		}
		return
	}
	seen := observeListener(ctx, r.view)
	s := &seen.status
	isIdle := seen.State == "" && !seen.isBusy && seen.Problem == r.reported.problem && seen.handled == r.reported.handled
	switch {
	case seen.isStandby && r.view.Head().Tracker.Problems().Has(problems.LeaseFails):
		seen.State = checkpoints.Waiting
		seen.Problem = problems.LeaseFails.String()
		seen.Error = shortError(s.LastError)
	case seen.isStandby, seen.Problem == problems.ConfigDiffers.String():
		seen.State = checkpoints.Waiting
	case isIdle && r.reported.state == checkpoints.CaughtUp: // it is passing events that are left out, or reconnecting
		seen.State = checkpoints.CaughtUp
	case seen.State == "" && seen.at != nil && keepsUp(s):
		seen.State = checkpoints.CaughtUp
		seen.Progress, seen.Remaining = 0, 0
	}
	r.observedAt = time.Now()
	now := activity{handled: seen.handled, held: s.Held.Len(), since: s.Since, state: seen.State, problem: seen.Problem, stuck: seen.Stuck, err: seen.Error}
	if seen.State != checkpoints.CaughtUp {
		now.at = s.Checkpoint
	}
	// A listener in trouble repeats its report. Otherwise one that was killed meanwhile would look the same, and on a busy log a search
	// would no longer find the report.
	isInTrouble := seen.Problem != "" && seen.Problem != checkpoints.EventsHeld && seen.State != checkpoints.CaughtUp
	hasChanged := now != r.reported
	if !hasChanged && time.Since(r.reportedAt) >= checkpoints.CalmReportInterval {
		hasChanged = isInTrouble || r.hasLeftOut(ctx, &seen)
	}
	r.seen = seen
	isDue := hasChanged || time.Since(r.checked) >= reportRecheck
	if !isDue {
		return
	}
	isWritten := r.write(ctx, &seen, hasChanged)
	if isWritten {
		r.reported, r.checked = now, time.Now()
	}
	if isWritten && hasChanged {
		r.reportedAt, r.searched = time.Now(), seen.position()
	}
}

// hasLeftOut reports whether the listener has passed events since its last report that a monitor counts as waiting. A monitor cannot
// call Config.Pick, so without a new report it could not tell this listener from a dead one. That the position has moved is not
// enough: on $all each report moves it, and would cause the next one.
func (r *reporter) hasLeftOut(ctx context.Context, seen *observation) bool {
	position := seen.position()
	if !seen.Picks || seen.isStandby || !ordering.After(position, r.searched) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, reportLimit)
	defer cancel()
	q := seen.Waiting(r.searched)
	q.To = position
	q.Limit = searchLimit
	q.Until = time.Now().Add(searchTime)
	q.Options = []eventstore.ReadOption{r.cfg.Call()}
	var found backlog.Backlog
	err := invoke.Handler(func() (err error) { // the client's hooks can panic
		found, err = backlog.Count(ctx, r.cfg.Client, q)
		return err
	})
	if err != nil || found.Events > 0 || found.IsLowerBound {
		return true
	}
	r.searched = position
	return false
}

// isCalm reports whether the last report said that all is well, and still holds as far as this instance can tell without a request.
func (r *reporter) isCalm() bool {
	wasCalm := r.reported.state == checkpoints.CaughtUp && r.reported.problem == ""
	if !wasCalm || time.Since(r.observedAt) >= checkpoints.CalmReportInterval {
		return false
	}
	s := r.view.OwnActivity().Status
	crew := r.view.Head().Tracker.Snapshot().Crew
	isReporter := r.cfg.Partitions == 0 || crew.Reports
	// A monitor believes a report only for the interval. After an idle spell, it would count the newly handled events as waiting.
	isBelieved := finished(&s, crew) == r.reported.handled || time.Since(r.reportedAt) < checkpoints.CalmReportInterval
	return isReporter && isBelieved && s.Since.Equal(r.reported.since) && keepsUp(&s)
}

func keepsUp(s *progress.Status) bool {
	return s.State == progress.Following && s.Problem == "" && s.Behind < calmBehind
}

// write is replaceLast with a time limit. It logs an error, and reports whether there was none.
func (r *reporter) write(ctx context.Context, seen *observation, hasChanged bool) bool {
	ctx, cancel := context.WithTimeout(ctx, reportLimit)
	defer cancel()
	stream := checkpoints.ReportPrefix + r.cfg.Name
	err := invoke.Callback("a hook", func() error { return r.replaceLast(ctx, stream, seen, hasChanged) })
	if err == nil {
		r.failing.Over()
		return true
	}
	isDue, _ := r.failing.Due()
	if isDue && !errors.Is(err, eventstore.ErrClosed) {
		r.cfg.Logger.WarnContext(ctx, "a listener cannot report its state, but continues",
			slog.String("listener", r.cfg.Name), slog.String("stream", stream), slog.Any("err", err))
	}
	return false
}

// replaceLast appends a report, unless the last one is as good. An instance without the lease replaces only its own
// report: then no other instance has taken over. The active instance also replaces a report that another one wrote
// when it ended or lost its lease, even if it has no change itself.
func (r *reporter) replaceLast(ctx context.Context, stream string, seen *observation, hasChanged bool) error {
	e, err := r.cfg.Client.LastEvent(ctx, stream, r.cfg.Call())
	if err != nil && !errkind.IsMissing(err) {
		return err
	}
	var last checkpoints.Record
	isFirst := err != nil || e.Original().Decode(&last) != nil || last.Listener == nil
	isOwn := last.Owner == r.cfg.Owner
	switch {
	case isFirst && seen.State == checkpoints.Failed: // a listener that fails at its first start would not be shown at all
	case seen.isStandby && !isOwn:
		return nil
	case hasChanged, isFirst:
	case isOwn, !last.Listener.IsInactive():
		return nil
	}
	next := checkpoints.Record{Checkpoint: cmp.Or(seen.at, last.Checkpoint), Owner: r.cfg.Owner, Listener: &seen.Listener}
	continueFrom(&last, &next)
	written, err := r.cfg.Client.AppendOne(ctx, stream, eventstore.Any, eventstore.JSONEvent(checkpoints.Type, next), r.cfg.CallOptions...)
	mayLackLimit := isFirst || written.Last%checkpoints.Kept == 0
	if err == nil && mayLackLimit {
		bookkeeping.Limit(ctx, r.cfg.Client, stream, checkpoints.Kept, r.cfg.CallOptions...)
	}
	return err
}
