package runner

import (
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/backlog"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// reader takes from a subscription the events that the handler gets, and knows how far it has read past the others. One
// goroutine uses it at a time, which need not be that of the session.
type reader struct {
	cfg *settings.Settings
	sub settings.Source

	// hasFilteredOut is set when our filter drops an application event. It lets the checkpoint advance once without
	// waiting for the rate limit. Events that listeners write for their own bookkeeping do not count.
	hasFilteredOut bool
	passedAt       time.Time // when we last moved the checkpoint over filtered-out events; used as a rate limit
	// searchedTo is where hasOnlyOwnRecords begins to read: after the last event that the handler gets, or after what
	// it has already read.
	searchedTo eventstore.Checkpoint
}

// next returns the next event of the subscription that this runner's handler gets.
func (r *reader) next(ctx context.Context) (eventstore.ResolvedEvent, error) {
	for {
		e, err := r.sub.Recv(ctx)
		if errors.Is(err, eventstore.ErrHistoryChanged) {
			return e, errkind.Changed(err, r.cfg.Name)
		}
		if err != nil {
			return e, err
		}

		isMatch, err := r.cfg.Gets(&e)
		if isMatch && r.cfg.Pick != nil && !r.cfg.IsPartition() {
			// Copy the event, because it shares memory with the whole page that it was read in. If the user's filter
			// keeps one event per page, even a small batch would pin many pages. Partitions already receive copies.
			e = e.Clone()
		}
		if isMatch {
			r.searchedTo = e.Checkpoint()
		}
		if isMatch || err != nil {
			return e, err
		}

		r.hasFilteredOut = r.hasFilteredOut || !r.cfg.IsOwnRecord(&e)
		if ctx.Err() != nil { // Recv may keep returning buffered events after ctx is done
			return e, ctx.Err()
		}
	}
}

// pastFiltered returns the position after the events that were left out, and whether the cursor should move there now.
// It always should once ctx is done. marking limits the request for the ID of the last event.
func (r *reader) pastFiltered(ctx, marking context.Context) (to history.Point, isDue bool) {
	if ctx.Err() == nil && !r.claimFilteredAdvance() {
		return to, false
	}
	to = r.sub.Point(marking)
	return to, ctx.Err() != nil || !r.hasOnlyOwnRecords(ctx, to.Checkpoint)
}

// passAgain undoes pastFiltered after its result could not be saved, so that the next call bypasses the rate limit.
func (r *reader) passAgain(from eventstore.Checkpoint) {
	r.passedAt = time.Time{}
	r.searchedTo = from
}

// claimFilteredAdvance is a rate limiter for checkpoint saves that only skip filtered-out events. It reports whether
// such a save is allowed now, and if so counts it.
func (r *reader) claimFilteredAdvance() bool {
	// Wait longer between saves the more partitions there are, to keep the total load on the store constant. Even idle
	// partitions save, because they must move past the other partitions' events.
	hasWaited := time.Since(r.passedAt) >= 2*time.Duration(r.cfg.Partitions)*timing.PassOthers
	isDue := r.hasFilteredOut || r.cfg.MayBeOvertaken() || hasWaited
	if isDue {
		r.hasFilteredOut = false
		r.passedAt = time.Now()
	}
	return isDue
}

// ownRecordsPage is how many records of $all one step of hasOnlyOwnRecords reads. On a busy server, it needs one step.
const ownRecordsPage = 32

// hasOnlyOwnRecords reports whether $all has only the listener's own records from r.searchedTo up to a checkpoint. A
// StreamStore must not save a checkpoint that has only passed those, because each save would cause the next one.
//
// It reads the log, because a subscription does not deliver what Config.Where excludes. If that fails, it returns
// false, which costs one save. It also does so for a store with leases, whose renewals keep the log growing anyway.
func (r *reader) hasOnlyOwnRecords(ctx context.Context, to eventstore.Checkpoint) bool {
	own := r.cfg.OwnRecords()
	if r.cfg.Stream != eventstore.AllStreams || own.StorePrefix == "" || r.cfg.HasLeases() {
		return false
	}

	for ordering.After(to, r.searchedTo) {
		found, err := backlog.Count(ctx, r.cfg.Client, backlog.Query{
			Stream:  eventstore.AllStreams,
			From:    r.searchedTo,
			To:      to,
			Keep:    func(e *eventstore.Event) bool { return !own.Has(e) },
			Limit:   ownRecordsPage,
			Options: []eventstore.ReadOption{r.cfg.Call()},
		})

		r.searchedTo = to
		if err != nil || found.Events > 0 {
			return false
		}
		if found.IsLowerBound {
			r.searchedTo = found.Next
		}
	}
	return true
}
