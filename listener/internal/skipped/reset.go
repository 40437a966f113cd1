package skipped

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// resetTimeout limits how long a reset waits for the server, because the listener is paused meanwhile.
const resetTimeout = 30 * time.Second

// Reset has the records whose events a listener gets again after a reset. A session invalidates those of its own
// policy, but the policy can change with any release, so the reset does it too.
type Reset struct {
	from  eventstore.Checkpoint
	ahead map[*Log]Ahead
}

// PrepareReset finds those records in the default stream and in that of the present policy. Call it before the reset,
// so that it finds none that the rebuild writes.
func PrepareReset(ctx context.Context, cfg *settings.Settings, from eventstore.Checkpoint) (*Reset, error) {
	ctx, cancel := context.WithTimeout(ctx, resetTimeout)
	defer cancel()

	r := &Reset{from: from, ahead: make(map[*Log]Ahead)}
	for _, stream := range slices.Compact([]string{StreamOf(cfg.Name), cfg.OnFailure.Stream}) {
		if stream == "" {
			continue
		}

		log := &Log{cfg: cfg, stream: stream}
		ahead, err := log.FindAhead(ctx, from)
		switch {
		// A listener that has never skipped an event needs no permission for the stream.
		case errors.Is(err, eventstore.ErrAccessDenied), errors.Is(err, eventstore.ErrStreamDeleted):
		case err != nil:
			return nil, fmt.Errorf("check the records in %q: %w", stream, err)
		case ahead.End > 0:
			r.ahead[log] = ahead
		}
	}
	return r, nil
}

// Invalidate invalidates the records. Call it once the reset is committed.
func (r *Reset) Invalidate(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, resetTimeout)
	defer cancel()

	for log, ahead := range r.ahead {
		_, err := log.Invalidate(ctx, ahead.End, r.from)
		if err != nil {
			return fmt.Errorf("the read model is reset, but the records in %q are still valid, so call Reset again: %w", log.stream, err)
		}
	}
	return nil
}
