package saga

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/redact"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
)

// reporter writes the records by which "eventstore status" and the web UI show a deadline. Each replica writes them.
type reporter struct {
	deadline *deadline
	follower sagalink.Listener

	last atomic.Pointer[report] // nil before the first one
}

// report is what decides when the next one is written.
type report struct {
	at                   time.Time
	isOverdue, isFailing bool
}

// isOutdated reports whether a report, which may be nil, must be replaced.
func (r *report) isOutdated(c *counts) bool {
	if r == nil || time.Since(r.at) >= checkpoints.CalmReportInterval {
		return true
	}
	return r.isOverdue != (c.Overdue > 0) || r.isFailing != (c.Failing > 0)
}

// reportInterval is how often the reporter checks whether deadlines have become overdue, or are no longer.
const reportInterval = 2 * time.Second

func (r *reporter) run(ctx context.Context) error {
	s := r.deadline.saga
	var overdue, failing throttle.Reminder

	for pause.For(ctx, reportInterval) == nil {
		c := r.deadline.times.count()
		r.log(ctx, &overdue, &c)
		if !r.last.Load().isOutdated(&c) {
			continue
		}

		if err := withTimeout(ctx, func(ctx context.Context) error { return r.write(ctx, c) }); err != nil {
			s.warnOfFailure(ctx, &failing, "report its deadlines", err)
			continue
		}
		failing.Over()
	}
	return nil
}

func (r *reporter) log(ctx context.Context, overdue *throttle.Reminder, c *counts) {
	if c.Overdue == 0 {
		overdue.Over()
		return
	}

	if isDue, since := overdue.Due(); isDue {
		r.deadline.saga.logger().WarnContext(ctx, "deadlines are overdue", slog.String("deadline", r.deadline.fullName),
			slog.Int("overdue", c.Overdue), slog.Time("since", since), slog.String("err", r.firstFailure(c)))
	}
}

// firstFailure names the failing aggregate with the lowest key, and its error. It returns "" if none is failing.
func (r *reporter) firstFailure(c *counts) string {
	if len(c.failures) == 0 {
		return ""
	}

	key := slices.Min(slices.Collect(maps.Keys(c.failures)))
	return fmt.Sprintf("%.200s: %s", r.deadline.category.StreamOf(key), redact.Shorten(redact.Error(c.failures[key])))
}

// write is safe for concurrent use.
func (r *reporter) write(ctx context.Context, c counts) error {
	ctx = bookkeeping.Mark(ctx)
	d := r.deadline
	progress, err := r.follower.Progress(ctx)
	if err != nil {
		return err
	}

	filter, _ := checkpoints.FilterOf(new(d.filter()))
	event := eventstore.JSONEvent(checkpoints.Type, checkpoints.Record{
		Checkpoint: &progress.At,
		Listener: &checkpoints.Listener{
			Name:      d.fullName,
			Stream:    eventstore.AllStreams,
			Filter:    filter,
			Deadlines: &c.Deadlines,
			Error:     r.firstFailure(&c),
		},
	})

	stream := checkpoints.ReportPrefix + d.fullName
	written, err := d.saga.server.AppendOne(ctx, stream, eventstore.Any, event)
	if err != nil {
		return err
	}

	r.last.Store(&report{at: time.Now(), isOverdue: c.Overdue > 0, isFailing: c.Failing > 0})
	if written.Last%checkpoints.Kept == 0 {
		bookkeeping.Limit(ctx, d.saga.server.Client, stream, checkpoints.Kept)
	}
	return nil
}
