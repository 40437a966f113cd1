package subscription

import (
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/private"
)

// The events of a stream have consecutive numbers, so a jump shows that the server has removed some. Every move of the
// checkpoint asks gapBefore first.

// ErrTruncated means that $maxAge, $maxCount, a truncation or a delete has removed events before the subscription could
// deliver them. Its message names the events. See [Config.AllowTruncated].
var ErrTruncated = history.ErrTruncated

// gapBefore returns the events that the caller would miss if the checkpoint moved to the number next, or nil.
func (s *Subscription) gapBefore(next int64) *history.Gap {
	if s.cfg.AllowTruncated || next <= s.passBefore {
		return nil
	}

	from := s.progress.checkpoint
	if from.IsStart() && s.cfg.From.IsEnd() { // the stream was empty, so the caller has asked for event 0
		from = eventstore.At(0)
	}

	gap := history.GapBefore(from, next)
	if gap != nil {
		gap.First = max(gap.First, s.passBefore)
	}
	return gap
}

// gapBeforeQueue returns the events that are missing before the first one in the queue, or nil.
func (s *Subscription) gapBeforeQueue() *history.Gap {
	e := s.queue.first()
	lacksOthers := s.pages.shared != nil && s.queue.isBegun // see subscribe.Options.SharedPages
	if e.All || lacksOthers || isTombstone(e.Original()) {
		return nil
	}

	// The first event of a stream that only looked new can have any number.
	gap := s.gapBefore(e.Original().Number)
	lookedNew := gap != nil && gap.First == 0 && s.notices.noStream
	if lookedNew && private.Session(s.client).MayHideSoftDeletes() {
		return nil
	}
	return gap
}

// handleGap returns the error that ends the subscription, unless the missing events can still arrive. They can if a
// page lacks events that were written after the confirmation, because the server also pushes those.
func (s *Subscription) handleGap(gap *history.Gap) error {
	wasPushed := !ordering.Before(eventstore.At(gap.First), s.catchUp.confirmedEnd)
	if s.queue.fromFrame || !wasPushed {
		return truncated(gap)
	}

	s.queue.dropEvents()
	s.queue.dropPageEnd()
	if s.state == reading {
		s.pages.release()
		s.enterReceiving()
	}
	return nil
}

func truncated(gap *history.Gap) error {
	return fmt.Errorf("%w; correct what has needed them and subscribe from %q, or set AllowTruncated if you can do without them",
		gap, gap.Next())
}
