package waitfor

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

const (
	firstSearch = 16   // events in the first page of a search
	maxSearch   = 4096 // events after which a search accepts a place that is later than necessary
	// clockSlack is how far the times of events may differ from their order in the log, because of transactions and of the
	// clocks of a cluster.
	clockSlack = time.Minute
)

// search finds the places of the events of waiters in the stream that the listener follows. No request returns the number of
// the link to an event, and only gRPC tells its position. But the events are new as a rule, so it reads backward from the end.
type search struct {
	cfg  *settings.Settings
	at   eventstore.Checkpoint // of the listener
	end  eventstore.Checkpoint // after the first event that was read
	read int
	last *eventstore.ResolvedEvent // the oldest event that was read

	lacksTargets bool // the links are read without their targets
	isAtEvent    bool // it has begun at the position of its only event, and not at the end

	missing map[eventinfo.Name][]*waiter // their events were not read yet
	// The events of these waiters were read, or later ones. They wait for the next event that is read and that the handler
	// gets, because the checkpoint passes other events only slowly.
	seen []*waiter
	// The positions of these events are known, and further back than the search has read. Each gets a search of its own.
	distant []*waiter
}

// findPlaces sets the places of the waiters that are not found yet. at is the checkpoint of the listener.
func findPlaces(ctx context.Context, cfg *settings.Settings, list []*waiter, at eventstore.Checkpoint) error {
	s := &search{cfg: cfg, at: at, missing: make(map[eventinfo.Name][]*waiter)}
	for _, w := range list {
		if !w.isFound {
			s.missing[w.event] = append(s.missing[w.event], w)
		}
	}
	err := s.run(ctx, eventstore.End, firstSearch)
	for _, w := range s.distant {
		if err != nil {
			break
		}
		own := &search{cfg: cfg, at: at, end: s.end, isAtEvent: true, missing: map[eventinfo.Name][]*waiter{w.event: {w}}}
		err = own.run(ctx, eventstore.AtPosition(w.position), 1)
	}
	return err
}

// run reads until each waiter has its place, or is known to have none yet.
func (s *search) run(ctx context.Context, from eventstore.Checkpoint, size int) error {
	for len(s.missing)+len(s.seen) > 0 {
		wasFiltered := s.isFiltered()
		page, err := s.readPage(ctx, from, size)
		if errors.Is(err, eventstore.ErrStreamNotFound) && s.cfg.Stream != eventstore.AllStreams {
			page.End, err = true, nil // the first link is not written yet, or the stream was deleted
		}
		if err != nil {
			return err
		}
		for i := range page.Events {
			err := s.take(&page.Events[i], i == len(page.Events)-1)
			if err != nil {
				return err
			}
		}
		if page.End {
			s.finish(page.Last)
			return nil
		}
		if ordering.After(s.at, page.Next) && s.isFiltered() { // the checkpoint has passed whatever comes next
			s.foundAt(page.Next)
		}
		from, size = page.Next, page.NextCount
		if s.isFiltered() && !wasFiltered {
			size = firstSearch
		}
	}
	return nil
}

// isFiltered reports whether the server may apply Config.Where, because all events are found, and only an earlier one for the
// handler is still needed. For a quiet partition, that can be behind very many that the filter leaves out.
func (s *search) isFiltered() bool {
	return len(s.missing) == 0 && s.cfg.Stream == eventstore.AllStreams && s.cfg.Filter != nil && s.cfg.Index().Name == ""
}

// readPage reads backward. Servers up to 5.0 refuse a page of $all if the user may not read the target of one link, although
// Config.Where may drop that link. The search then continues without targets.
func (s *search) readPage(ctx context.Context, from eventstore.Checkpoint, size int) (eventstore.Page, error) {
	opts := []eventstore.ReadOption{s.cfg.Call(), eventstore.Backward()}
	if s.isFiltered() {
		opts = append(opts, *s.cfg.Filter)
	}
	if !s.lacksTargets {
		page, err := s.cfg.Client.ReadPage(ctx, s.cfg.Stream, from, size, opts...)
		s.lacksTargets = errors.Is(err, eventstore.ErrAccessDenied) && s.cfg.Stream == eventstore.AllStreams && s.cfg.Filter != nil
		if !s.lacksTargets {
			return page, err
		}
	}
	return s.cfg.Client.ReadPage(ctx, s.cfg.Stream, from, size, append(opts, eventstore.RawLinks())...)
}

// isDelivered reports whether the handler may get an event. Config.Pick cannot judge a link without its target.
func (s *search) isDelivered(e *eventstore.ResolvedEvent) (bool, error) {
	switch {
	case !filters.Matches(s.cfg.Filter, e), s.cfg.IsOwnRecord(e):
		return false, nil
	case s.lacksTargets && e.Original().Type == eventinfo.LinkType:
		return e.Original().Stream != s.cfg.OnFailure.Stream, nil
	}
	return s.cfg.IsPicked(*e)
}

// finish is called at the beginning of the stream. lastNumber is that of its last event, even if that was removed.
func (s *search) finish(lastNumber int64) {
	s.foundAt(eventstore.Start)
	first := lastNumber + 1
	if s.last != nil {
		first = s.last.Original().Number
	}
	for _, list := range s.missing {
		for _, w := range list {
			// The link can be among those that were removed before a search has read them.
			if s.cfg.Stream != eventstore.AllStreams && first > ordering.NextNumber(w.place) {
				w.doubt(doubtTimeout)
				if s.last != nil && !w.created.IsZero() && w.isBefore(s.last) {
					w.found(eventinfo.Place(s.last), s.end)
					continue
				}
			}
			if s.last != nil {
				w.place = s.end
			}
		}
	}
}

// take looks at the next older event.
func (s *search) take(e *eventstore.ResolvedEvent, endsPage bool) error {
	s.read++
	if s.read == 1 && !s.isAtEvent {
		s.end = e.Checkpoint()
	}
	s.last = e
	filters.Unresolve(s.cfg.Filter, e)
	s.see(eventinfo.Name{Stream: e.Original().Stream, Number: e.Original().Number}, e)
	if !e.All { // $all has the event itself, and links to it only later
		s.see(eventinfo.Target(e), e)
	}
	isPassed := ordering.After(s.at, eventinfo.Place(e))
	if endsPage {
		s.compareTimes(e, isPassed)
	}
	if len(s.seen) == 0 {
		return nil
	}
	isPlace := isPassed || s.read >= 2*maxSearch
	if !isPlace {
		var err error
		isPlace, err = s.isDelivered(e)
		if err != nil {
			return err
		}
	}
	if isPlace {
		s.foundAt(eventinfo.Place(e))
	}
	return nil
}

// see notes that e is the event with this name, or the link to it.
func (s *search) see(name eventinfo.Name, e *eventstore.ResolvedEvent) {
	for _, w := range s.missing[name] {
		switch {
		case w.removed == nil:
			w.record, w.doubtUntil = eventinfo.Place(e), time.Time{}
		case e.All && filters.Matches(s.cfg.Filter, e): // the log has it until a scavenge
			w.record = eventinfo.Place(e)
			w.doubtUntil = time.Time{}
			w.created = e.Original().Created
		}
	}
	s.seen = append(s.seen, s.missing[name]...)
	delete(s.missing, name)
}

func (s *search) foundAt(place eventstore.Checkpoint) {
	for _, w := range s.seen {
		w.found(place, s.end)
	}
	s.seen = nil
}

// compareTimes limits the search for events that are not among the newest ones. If such an event is older than e, it is
// enough to wait for e. If it is newer, its link is not written yet, and the next search reads only what is new by then.
func (s *search) compareTimes(e *eventstore.ResolvedEvent, isPassed bool) {
	written, original := e.Original().Created, e.Event
	if e.All {
		written, original = written.Add(clockSlack), e.Original()
	}
	isLong := s.read >= min(firstSearch*len(s.missing), maxSearch) // separate searches would have read no more
	for name, list := range s.missing {
		list = slices.DeleteFunc(list, func(w *waiter) bool {
			var age time.Duration
			if original != nil {
				age = original.Created.Sub(w.created)
			}
			switch {
			case w.created.IsZero(): // the event was removed
				if s.read < maxSearch && ordering.After(eventinfo.Place(e), w.place) {
					return false
				}
				w.place = s.end
			case e.All && w.position.Commit > 0 && isLong && !s.isAtEvent:
				s.distant = append(s.distant, w)
			case e.All && w.position.Commit > 0 && s.read >= maxSearch:
				// A later event would not do for a listener of an index, whose checkpoint passes no other events of the log.
				w.record = eventstore.AtPosition(w.position)
				w.found(w.record, s.end)
			case age > clockSlack && isPassed, age > 0 && s.read >= maxSearch:
				s.seen = append(s.seen, w)
			case written.Before(w.created), !ordering.After(eventinfo.Place(e), w.place):
				w.place = s.end
			default:
				return false
			}
			return true
		})
		s.missing[name] = list
		if len(list) == 0 {
			delete(s.missing, name)
		}
	}
}
