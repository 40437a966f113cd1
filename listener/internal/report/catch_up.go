package report

import (
	"context"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener/internal/observe"
	"github.com/goeventstore/eventstore/listener/internal/progress"
)

const (
	firstProgressAfter  = 10 * time.Second // a shorter catch-up logs nothing
	maxProgressInterval = time.Minute      // the time between two messages doubles up to this
)

// catchUpLog logs the progress of a long catch-up, and its end. It describes only what runs in this instance, so a
// standby logs nothing. It makes no request, and is not safe for concurrent use.
type catchUpLog struct {
	view *observe.View

	waited   time.Duration         // how long the listener has been behind since the last message
	interval time.Duration         // how long to wait for the next message; zero before the first of a catch-up
	loggedAt eventstore.Checkpoint // how far the listener had got at the last message
}

// update logs a message if one is due. Call it every reportInterval.
func (c *catchUpLog) update(ctx context.Context) {
	var active []*progress.Tracker
	isBehind := false
	for _, r := range c.view.Runners() {
		if r.Tracker.Snapshot().IsSubscribed {
			active = append(active, r.Tracker)
			isBehind = isBehind || r.Tracker.IsBehind()
		}
	}

	switch {
	case isBehind:
		c.logProgress(ctx, active)
	case c.interval == 0:
		c.waited = 0
	case len(active) > 0:
		c.logger(len(active)).InfoContext(ctx, "a listener has caught up")
		*c = catchUpLog{view: c.view}
	}
}

func (c *catchUpLog) logProgress(ctx context.Context, active []*progress.Tracker) {
	c.waited += reportInterval
	interval := max(c.interval, firstProgressAfter)
	if c.waited < interval {
		return
	}

	// A listener that is stuck is not catching up, and logs its problem instead.
	a := progress.Sum(c.view.Head().Tracker, active)
	hasProblem := a.Status.Problem != "" && a.Status.Problem != checkpoints.EventsHeld
	if hasProblem || a.Passed == c.loggedAt {
		return
	}

	attrs := []slog.Attr{slog.Int("percent", int(100*a.Status.Progress))}
	if a.Status.Remaining > 0 {
		attrs = append(attrs, slog.Duration("remaining", a.Status.Remaining.Round(time.Second)))
	}
	c.logger(len(active)).LogAttrs(ctx, slog.LevelInfo, "a listener is catching up", attrs...)

	c.waited = 0
	c.interval = min(2*interval, maxProgressInterval)
	c.loggedAt = a.Passed
}

// logger returns a logger for messages about the given number of runners.
func (c *catchUpLog) logger(runners int) *slog.Logger {
	cfg := c.view.Head().Settings
	log := cfg.Logger.With(slog.String("listener", cfg.Name))
	if cfg.Model != nil {
		log = log.With(slog.String("model", cfg.Model.Name))
	}
	if cfg.Partitions > 0 {
		log = log.With(slog.Int("own_partitions", runners))
	}
	return log
}
