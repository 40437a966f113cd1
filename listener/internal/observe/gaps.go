package observe

import (
	"context"

	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// gapWatch finds the events after a checkpoint that the server has removed, which a search for unhandled events cannot
// see. The read model lacks them until its checkpoint has passed them. The zero value has not looked yet.
type gapWatch struct {
	hasLooked bool
	gap       *history.Gap
}

// check returns an error while the read model is before the gap that the first call has found. That can end by itself,
// because the active instance may have the events in memory.
func (w *gapWatch) check(ctx context.Context, cfg *settings.Settings, m *measurement) (err error) {
	at := m.model.At.Checkpoint
	if !cfg.EndsAtGaps() || at == m.end {
		return nil
	}

	if !w.hasLooked {
		w.gap, err = cfg.History(cfg.Stream).GapAt(ctx, at)
		w.hasLooked = err == nil
	}
	if w.gap == nil || history.GapBefore(at, w.gap.Last+1) == nil {
		return err
	}
	return errkind.Truncated(w.gap)
}

// hasEndedAtGap reports whether Run has returned in this instance because events were removed.
func hasEndedAtGap(now *progress.Snapshot) bool {
	return !now.IsRunning && history.GapIn(now.RunErr) != nil
}
