package engine

import (
	"context"
	"math"
	"time"
)

// PartOfTime returns the time until the deadline of ctx, divided by parts. Without a deadline, that is decades.
func PartOfTime(ctx context.Context, parts int) time.Duration {
	left := time.Duration(math.MaxInt64)
	if deadline, hasDeadline := ctx.Deadline(); hasDeadline {
		left = time.Until(deadline)
	}
	return left / time.Duration(parts)
}

// halftime tells a load when to store a snapshot on its way. The cache keeps the progress of a load that misses its
// deadline too, but the next call may be in another process. The zero value is never reached.
type halftime struct{ at time.Time }

// halftimeOf returns the moment at which half of the time of ctx has passed.
func halftimeOf(ctx context.Context) halftime {
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		return halftime{}
	}
	return halftime{time.Now().Add(PartOfTime(ctx, 2))}
}

func (h *halftime) isSet() bool { return !h.at.IsZero() }

// take returns true once: at the first call after the moment, unless ctx is done by then.
func (h *halftime) take(ctx context.Context) bool {
	if !h.isSet() || time.Until(h.at) >= 0 || ctx.Err() != nil {
		return false
	}
	h.at = time.Time{}
	return true
}
