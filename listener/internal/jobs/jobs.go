// Package jobs implements Listener.RunPatch and Listener.ReplayFailed. Both run during a pause. They read events, pass
// them to a runner.Job one at a time, and keep their position in a cursor.
package jobs

import (
	"cmp"
	"context"

	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/runner"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// Listener has the parts of a listener that a job needs.
type Listener struct {
	Settings   *settings.Settings
	StateStore *states.StateStore
	Head       *runner.Runner
	Partitions []*runner.Runner // nil without partitions
}

// checkStored verifies that it is safe to resume from a saved position. The server may have been restored from a backup
// since we saved it. The error is eventstore.ErrHistoryChanged if the event at that position is no longer the same, or
// a *BeyondEndError if the stream ends before it.
func checkStored(ctx context.Context, cfg *settings.Settings, stream, name string, p history.Point) error {
	checkResult, err := cfg.History(stream).Check(ctx, p.Fingerprint)
	switch checkResult {
	case history.Changed:
		return errkind.Changed(err, name)
	case history.Unreached:
		end, err := cfg.EndOf(ctx, stream)
		return cmp.Or(err, cfg.BeyondEndError(p.Checkpoint, end))
	default:
		return err
	}
}
