package runner

import (
	"context"
	"log/slog"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/throttle"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// gaps warns if the server has deleted events before the listener could read them. It detects that as a jump in the
// event numbers, so it works only for a single, unfiltered stream. The check is here rather than in the subscription,
// whose other users often start at a deleted event on purpose.
type gaps struct {
	cfg      *settings.Settings
	next     int64             // is the event number that we expect next; if it is 0, any number is accepted
	reminder throttle.Reminder // limits warnings: on a size-capped stream, a slow reader loses events constantly
}

// check logs a warning if events are missing just before e. It must be called with each event of the subscription.
func (g *gaps) check(ctx context.Context, e *eventstore.ResolvedEvent) {
	if e.All || g.cfg.Filter != nil || g.cfg.IsPartition() {
		return
	}
	record := e.Original()
	if record.Type == "$streamDeleted" { // skip a deleted stream's tombstone: its huge number would look like a gap
		return
	}

	expected := g.next
	g.next = record.Number + 1
	if expected == 0 || record.Number <= expected {
		return
	}

	isDue, _ := g.reminder.Due()
	g.reminder.Over()
	if isDue {
		g.cfg.Logger.WarnContext(ctx, "a listener has missed events that $maxAge, $maxCount, a truncation or a delete has removed",
			slog.String("listener", g.cfg.Name), slog.String("stream", g.cfg.Stream),
			slog.Int64("first", expected), slog.Int64("last", record.Number-1),
			slog.String("advice", "correct the read model, and keep events for longer than the listener can lag"))
	}
}
