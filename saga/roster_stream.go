package saga

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
)

// rosterStream stores a roster with each change. The last one counts, but all must be kept: after a copy to another
// server, a step starts at the first roster that lists it.
//
// The first roster is empty. Its time in milliseconds is the origin, which identifies the log, because a copy gives
// each event a new time and a new position. A checkpoint that was stored with another origin means nothing.
type rosterStream struct {
	server server
	name   string
	origin int64 // set by New

	current atomic.Pointer[roster] // the one that the steps obey; nil until Run
}

const rosterType = sagalink.TypePrefix + "steps"

// loadOrigin creates the stream if there is none, and reads its origin.
func (s *rosterStream) loadOrigin(ctx context.Context) error {
	page, err := s.server.ReadPage(ctx, s.name, eventstore.Start, 1, fromLeader)
	if errors.Is(err, eventstore.ErrStreamNotFound) {
		if _, err := s.save(ctx, &roster{version: eventstore.NoStream}); err != nil {
			return err
		}
		page, err = s.server.ReadPage(ctx, s.name, eventstore.Start, 1, fromLeader)
	}

	// In a stream that was deleted and written again, a page can end before the first event.
	for err == nil && len(page.Events) == 0 && !page.End {
		page, err = s.server.ReadPage(ctx, s.name, page.Next, 100, fromLeader)
	}
	if err != nil {
		return err
	}
	if len(page.Events) == 0 {
		return s.lostRecords()
	}

	first := page.Events[0].Original()
	r, err := decodeRoster(first)
	if err != nil {
		return err
	}
	if len(r.Steps) > 0 {
		return s.lostRecords()
	}

	s.origin = first.Created.UnixMilli()
	return nil
}

func (s *rosterStream) load(ctx context.Context) (*roster, error) {
	last, err := s.server.LastEvent(ctx, s.name, fromLeader)
	if errors.Is(err, eventstore.ErrEventNotFound) {
		return nil, s.lostRecords()
	}
	if err != nil {
		return nil, err
	}
	return decodeRoster(last.Original())
}

func (s *rosterStream) lostRecords() error {
	return fmt.Errorf("%w: %q has lost its records, which say where each step starts: remove its limits, "+
		"or delete it to let all steps continue at their checkpoints", eventstore.ErrHistoryChanged, s.name)
}

func decodeRoster(e *eventstore.Event) (*roster, error) {
	r := &roster{version: eventstore.ExpectedVersion(e.Number)}
	if e.Type != rosterType {
		return nil, fmt.Errorf("the event %s %w: it has the type %q", nameOf(e), errBadRecord, e.Type)
	}
	if err := e.Decode(r); err != nil {
		return nil, fmt.Errorf("the event %s %w: %w", nameOf(e), errBadRecord, err)
	}
	return r, nil
}

// save appends a changed roster, unless the stream has changed since it was loaded. It returns it with its new version.
func (s *rosterStream) save(ctx context.Context, r *roster) (*roster, error) {
	written, err := s.server.AppendOne(ctx, s.name, r.version, eventstore.JSONEvent(rosterType, r))
	if err != nil {
		return nil, err
	}

	saved := r.clone()
	saved.version = written.Last
	return saved, nil
}

// replace saves next if it differs from the roster that was loaded.
func (s *rosterStream) replace(ctx context.Context, loaded, next *roster) (*roster, error) {
	if next.equals(loaded) {
		return loaded, nil
	}
	return s.save(ctx, next)
}

// translated returns a roster for this log. If r was copied from another, a step with its own checkpoint starts over.
func (s *rosterStream) translated(ctx context.Context, r *roster) (*roster, error) {
	next := r.clone()
	if r.Origin == s.origin || len(r.Steps) == 0 {
		return next, nil
	}

	unplaced := make(map[string]bool)
	for name, e := range r.Steps {
		if e.At != nil {
			next.Steps[name] = entry{Since: e.Since}
		}
		if !e.Since.IsStart() {
			unplaced[name] = true
		}
	}

	next.Origin = s.origin
	return next, s.place(ctx, next, unplaced)
}

// place lets steps start at the first roster that lists them. Over TCP, only a read of $all shows its position.
func (s *rosterStream) place(ctx context.Context, r *roster, unplaced map[string]bool) error {
	if len(unplaced) == 0 {
		return nil
	}

	for e, err := range s.server.ReadAll(ctx, eventstore.Start, eventstore.StreamPrefix(s.name), eventstore.RawLinks(), fromLeader) {
		if err != nil {
			return err
		}
		if e.Event.Stream != s.name {
			continue
		}

		earlier, err := decodeRoster(e.Event)
		if err != nil {
			return err
		}
		for name := range earlier.Steps {
			if unplaced[name] {
				r.Steps[name] = entry{Since: e.Checkpoint(), Listener: r.Steps[name].Listener}
				delete(unplaced, name)
			}
		}

		if len(unplaced) == 0 {
			return nil
		}
	}
	return fmt.Errorf("%w: $all lacks the records of %q", eventstore.ErrHistoryChanged, s.name)
}
