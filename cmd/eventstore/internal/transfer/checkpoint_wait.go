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
//   - The link for a delete or for the link of an application is optional, because a projection may never write it. If it
//     arrives after the translation, the reader gets it again.

const (
	// How long the projections may make no progress while a required or an optional link is missing.
	projectionPatience, optionalPatience = 10 * time.Second, 200 * time.Millisecond
	// The backoff between two looks at the target.
	mostBackoff  = 200 * time.Millisecond
	leastBackoff = mostBackoff / 16
)

var errBehind = errors.New("the target is missing an event that was already handled")

func behind(stream string, ref eventRef) error {
	return fmt.Errorf("%w: %s does not contain event %d@%s; finish the copy, let the target's projections catch up, and rerun the command",
		errBehind, stream, ref.number, ref.stream)
}

// projectionWait waits for links in a stream of the target. For $all, which has no lag, it never waits.
type projectionWait struct {
	target streamcopy.Server
	stream string
	inUse  bool // applications write to the target
}

// retry repeats f while it returns errBehind, until the projections have made no progress for the time limit.
//
// Progress is a link at the end of $all for an event from before the wait. If the target is in use, $all seldom ends with a
// link, so progress is any new link in the stream itself.
func (w projectionWait) retry(ctx context.Context, limit time.Duration, f func() error) error {
	watched := eventstore.AllStreams
	if w.inUse {
		watched = w.stream
	}
	var firstEnd, latestEnd eventstore.Checkpoint // of watched
	progressAt := time.Now()
	for backoff := leastBackoff; ; backoff = min(2*backoff, mostBackoff) {
		err := f()
		if !errors.Is(err, errBehind) || w.stream == eventstore.AllStreams || time.Since(progressAt) > limit {
			return err
		}
		last, _ := w.target.Last(ctx, watched) // without permission, the limit applies to the whole wait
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

// linksToEventBefore reports whether a projection has written e for an event before a checkpoint of $all.
func linksToEventBefore(e *eventstore.Event, at eventstore.Checkpoint) bool {
	position := originOf(&eventstore.ResolvedEvent{Event: e}).position
	return scope.KindOf(e.Stream).Treatment == scope.Projected && ordering.Before(eventstore.AtPosition(position), at)
}

// forOptional calls read while optional links are missing, until the projections have been idle for a moment.
func (w projectionWait) forOptional(ctx context.Context, missing func() bool, read func(context.Context) error) error {
	if w.stream == eventstore.AllStreams || !missing() {
		return nil
	}
	err := w.retry(ctx, optionalPatience, func() error {
		err := read(ctx)
		if err == nil && missing() {
			return errBehind
		}
		return err
	})
	if errors.Is(err, errBehind) {
		return nil
	}
	return err
}
