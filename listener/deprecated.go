package listener

import (
	"context"
	"iter"

	"github.com/goeventstore/eventstore"
)

// Older names of the constants.
const (
	// Idle is StateIdle.
	//
	// Deprecated: use StateIdle.
	Idle = StateIdle
	// Following is StateFollowing.
	//
	// Deprecated: use StateFollowing.
	Following = StateFollowing
	// Retrying is StateRetrying.
	//
	// Deprecated: use StateRetrying.
	Retrying = StateRetrying
	// Paused is StatePaused.
	//
	// Deprecated: use StatePaused.
	Paused = StatePaused
	// Stopped is StateStopped.
	//
	// Deprecated: use StateStopped.
	Stopped = StateStopped
	// Waiting is StateWaiting.
	//
	// Deprecated: use StateWaiting.
	Waiting = StateWaiting
)

// Failed is Failures.
//
// Deprecated: use Failures.
func Failed(
	ctx context.Context, c *eventstore.Client, stream string, opts ...eventstore.ReadOption,
) iter.Seq2[Failure, error] {
	return Failures(ctx, c, stream, opts...)
}

// Older names of the constants.
const (
	// Wait is OverflowWait.
	//
	// Deprecated: use OverflowWait.
	Wait = OverflowWait
	// DropOldest is OverflowDropOldest.
	//
	// Deprecated: use OverflowDropOldest.
	DropOldest = OverflowDropOldest
	// Detach is OverflowDetach.
	//
	// Deprecated: use OverflowDetach.
	Detach = OverflowDetach
)
