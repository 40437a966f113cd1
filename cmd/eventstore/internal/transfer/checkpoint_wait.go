package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// A server fills streams such as $ce-order in the background, so copied events appear there with a delay. Before we
// place a consumer's checkpoint in such a stream, we wait for the events that the consumer has already handled:
//
//   - Ordinary events are required. It is an error if one never appears.
//   - Deletes and applications' own links are optional, because the server may never add them. One that appears late is
//     redelivered.

const (
	// How long to wait on a stalled projection: for an event that must appear, and for one that may never appear.
	projectionTimeout, optionalTimeout = 10 * time.Second, 200 * time.Millisecond
	// The limits of the delay between two polls of the target.
	maxBackoff = 200 * time.Millisecond
	minBackoff = maxBackoff / 16
)

var errBehind = errors.New("the target is missing an event that was already handled")

func behindError(stream string, ref eventRef) error {
	return fmt.Errorf("%w: %s does not contain event %d@%s; finish the copy, let the target's projections catch up, and rerun the command",
		errBehind, stream, ref.number, ref.stream)
}

// projectionWait waits for newly copied events to appear in a stream that the target server fills in the background.
// $all never lags, so it needs no wait.
type projectionWait struct {
	target streamcopy.Server
	stream string
	inUse  bool // applications also write to the target server, so new events in $all do not imply progress
}

// retry calls f again as long as it returns errBehind. It stops once the target's projections have made no progress for
// the duration limit.
func (w projectionWait) retry(ctx context.Context, limit time.Duration, f func() error) error {
	// Pick a stream in which to watch the projections' progress. Normally, their output shows at the end of $all. If
	// applications are writing too, their events bury that output, so watch the stream that we are waiting for.
	watched := eventstore.AllStreams
	if w.inUse {
		watched = w.stream
	}

	var firstEnd, latestEnd eventstore.Checkpoint // the first and latest observed ends of the watched stream
	progressAt := time.Now()
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		err := f()
		if !errors.Is(err, errBehind) || w.stream == eventstore.AllStreams || time.Since(progressAt) > limit {
			return err
		}

		// Restart the timeout if the projections have written more. In $all, only links to events from before the wait
		// count. If this read is denied, the timeout just runs out.
		last, _ := w.target.Last(ctx, watched)
		if last.Event != nil && last.Checkpoint() != latestEnd {
			latestEnd = last.Checkpoint()
			if firstEnd.IsStart() {
				firstEnd = latestEnd
			}
			if w.inUse || linksToEventBefore(last.Event, firstEnd) {
				progressAt = time.Now()
			}
		}

		if err := pause.For(ctx, backoff); err != nil {
			return err
		}
	}
}

// linksToEventBefore reports whether e is a server-generated link to an event that lies before the given checkpoint.
func linksToEventBefore(e *eventstore.Event, at eventstore.Checkpoint) bool {
	position := originOf(&eventstore.ResolvedEvent{Event: e}).position
	return scope.KindOf(e.Stream).Treatment == scope.Projected && ordering.Before(eventstore.AtPosition(position), at)
}

// forOptional briefly waits for events that the server may or may not add to the stream. It keeps calling read while
// the missing callback returns true. If the server stops making progress, it gives up without an error.
func (w projectionWait) forOptional(ctx context.Context, missing func() bool, read func(context.Context) error) error {
	if w.stream == eventstore.AllStreams || !missing() {
		return nil
	}

	err := w.retry(ctx, optionalTimeout, func() error {
		if err := read(ctx); err != nil {
			return err
		}
		if missing() {
			return errBehind
		}
		return nil
	})
	if errors.Is(err, errBehind) {
		return nil
	}
	return err
}
