package projections

import "github.com/goeventstore/eventstore/server/internal/store"

// resume works out where each projection continues after a restart. Whether it was stopped is not stored or restored.
//
// Projections write links, which point to the events that they have processed. resume scans the log backward, and each
// projection continues after the event of its last link. To keep startup fast, the scan ends at the newest event that
// has any link. A projection with no link so far continues from there. There are three exceptions:
//
//   - A projection that was stopped, and has not caught up since, continues at its stored position.
//   - A projection that was reset may still be catching up, so the scan looks for its last link as far back as the
//     reset. If there is no link, the projection starts at the first event.
//   - For $by_correlation_id, only links written while emulating 5.0 or later count. The projection does not exist up
//     to 4.1, and earlier releases of this package did not run it at all.
func (p *Projector) resume() error {
	at := p.node.Store.Tip().Commit

	var s search
	s.needsNewer = p.has(byCorrelation)
	for i := range s.byID {
		var err error
		if s.byID[i].epoch, s.byID[i].reset, err = p.lastReset(id(i), at); err != nil {
			return err
		}
		if p.bookmarks[i], err = p.lastBookmark(id(i), at); err != nil {
			return err
		}
		s.byID[i].bookmark = p.bookmarks[i]
	}

	if err := p.node.Store.LogBackward(store.Position{Commit: at + 1}, at, s.visit); err != nil {
		return err
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.next = s.newest
	for i := range p.switches {
		state := &p.switches[i]
		state.epoch = s.byID[i].epoch
		state.from = s.start(id(i))
		if state.running && state.from.Before(p.next) {
			p.next = state.from
		}
	}
	return nil
}

// search collects the state of a backward scan of the log, which finds where each projection left off.
type search struct {
	byID [projectionsCount]struct {
		epoch int64
		reset store.Position // where in the log the projection was last told to start over
		after store.Position // just past the last event that it linked to since that reset; zero until found

		bookmark bookmark
	}
	newest      store.Position // just past the newest event that any projection has indexed
	newestNewer store.Position // like newest, but counts only output written while emulating version 5.0 or later
	needsNewer  bool
}

// visit examines one record of the backward scan, and reports whether the scan must continue.
func (s *search) visit(r *store.Record) (more bool) {
	if link, ok := asLink(r); ok {
		after := link.cause.Next()
		if own := &s.byID[link.by]; link.epoch == own.epoch && own.after == (store.Position{}) {
			own.after = after
		}
		s.newest = laterOf(s.newest, after)
		if link.newer {
			s.newestNewer = laterOf(s.newestNewer, after)
		}
	}

	// Scan backward until we pass the newest event that we have seen a link to. A link is always written after its
	// event, so any link further back points to an older event.
	passed := func(p store.Position) bool { return r.Position().Before(p) }
	needsNewerLink := s.needsNewer && !passed(s.newestNewer)
	more = !passed(s.newest) || needsNewerLink
	for _, own := range s.byID {
		needsOwnLink := own.epoch != firstEpoch && own.after == (store.Position{}) && !passed(own.reset)
		more = more || needsOwnLink
	}
	return more
}

// start returns the log position at which a projection resumes, based on the completed scan.
func (s *search) start(id id) store.Position {
	switch own := s.byID[id]; {
	case own.bookmark.Behind && own.bookmark.Epoch == own.epoch:
		// Resume at the saved position, unless the projection's output shows that it got further. That happens if the
		// database was used with an older release of this server, which does not update the saved position.
		return laterOf(own.bookmark.position(), own.after)
	case own.after != (store.Position{}) || own.epoch != firstEpoch:
		return own.after
	case id == byCorrelation:
		return s.newestNewer
	}
	return s.newest
}
