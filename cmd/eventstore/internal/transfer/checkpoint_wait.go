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

// The target's projections lag behind the copy, so a translation may have to wait for the links of handled events:
//
//   - The link of a copied event is required. The translation fails without it.
//   - The link for a delete or for an application's own link is optional, because a projection may never write it. If
//     it arrives after the translation, the reader receives it a second time.

const (
	// How long to wait for a required or an optional link, respectively, while the projections make no progress.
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

// projectionWait waits for the target's projections to write links to a stream. $all never lags, so it needs no wait.
type projectionWait struct {
	target streamcopy.Server
	stream string
	inUse  bool // applications are already writing to the target
}

// retry calls f again as long as it returns errBehind. It stops once the target's projections have made no progress for
// the duration limit.
func (w projectionWait) retry(ctx context.Context, limit time.Duration, f func() error) error {
	// The projections are making progress if $all ends with a new link to an event from before the wait. On a target
	// that is in use, $all rarely ends with a link, so any new link in the awaited stream counts instead.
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

		// If the user may not read the watched stream, no progress is seen, and the limit applies to the whole wait.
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

// linksToEventBefore reports whether e is a projection's link to an event that precedes the checkpoint at in $all.
func linksToEventBefore(e *eventstore.Event, at eventstore.Checkpoint) bool {
	position := originOf(&eventstore.ResolvedEvent{Event: e}).position
	return scope.KindOf(e.Stream).Treatment == scope.Projected && ordering.Before(eventstore.AtPosition(position), at)
}

// forOptional briefly waits for links that a projection might never write. It calls read until missing returns false or
// the projections have been idle for a moment. Links that are still missing are not an error.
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
