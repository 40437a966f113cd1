package runner

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/backlog"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// ownRecordsPage is how many records of $all one step of hasOnlyOwnRecords reads. On a busy server, it needs one step.
const ownRecordsPage = 32

// hasOnlyOwnRecords reports whether $all has only the listener's own records from s.searchedTo up to a checkpoint. A
// StreamStore must not save a checkpoint that has only passed those, because each save would cause the next one.
//
// It reads the log, because a subscription does not deliver what Config.Where excludes. If that fails, it returns
// false, which costs one save. It also does so for a store with leases, whose renewals keep the log growing anyway.
func (s *session) hasOnlyOwnRecords(ctx context.Context, to eventstore.Checkpoint) bool {
	own := s.cfg.OwnRecords()
	if s.cfg.Stream != eventstore.AllStreams || own.StorePrefix == "" || s.cfg.HasLeases() {
		return false
	}

	for ordering.After(to, s.searchedTo) {
		found, err := backlog.Count(ctx, s.cfg.Client, backlog.Query{
			Stream:  eventstore.AllStreams,
			From:    s.searchedTo,
			To:      to,
			Keep:    func(e *eventstore.Event) bool { return !own.Has(e) },
			Limit:   ownRecordsPage,
			Options: []eventstore.ReadOption{s.cfg.Call()},
		})

		s.searchedTo = to
		if err != nil || found.Events > 0 {
			return false
		}
		if found.IsLowerBound {
			s.searchedTo = found.Next
		}
	}
	return true
}
