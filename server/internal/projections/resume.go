package projections

import "github.com/goeventstore/eventstore/server/internal/store"

// resume finds out from the last links in the log where each projection continues. Whether one was stopped is not
// stored.
//
// A projection continues after the event of its own last link. If that link is older than the newest event that has any
// link, it continues after that event instead, so that a start reads only the end of the log. There are three exceptions:
//
//   - A projection that was stopped, and has not caught up since, continues at its bookmark.
//   - A projection that was reset may still be catching up. Its last link is searched back to the reset, and without one it
//     begins with the first event.
//   - Dialects up to 4.1 do not have $by_correlation_id, and earlier versions of this package had it in no dialect. So for
//     this projection only the links of newer dialects count.
func (p *Projector) resume() error {
	at := p.node.Store.Tip().Commit
	var s search
	s.needsNewer = p.has(byCorrelation)
	for i := range s.of {
		var err error
		if s.of[i].epoch, s.of[i].reset, err = p.lastReset(id(i), at); err != nil {
			return err
		}
		if p.bookmarks[i], err = p.lastBookmark(id(i), at); err != nil {
			return err
		}
		s.of[i].bookmark = p.bookmarks[i]
	}
	if err := p.node.Store.LogBackward(store.Position{Commit: at + 1}, at, s.visit); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next = s.newest
	for i := range p.switches {
		state := &p.switches[i]
		if state.epoch, state.from = s.of[i].epoch, s.start(id(i)); state.runs && state.from.Before(p.next) {
			p.next = state.from
		}
	}
	return nil
}

// search reads the log backward for resume.
type search struct {
	of [projectionsCount]struct {
		epoch int64
		reset store.Position // where the epoch began
		after store.Position // after the event of its last link in this epoch; zero until that is found

		bookmark bookmark
	}
	newest      store.Position // after the newest event that has a link
	newestNewer store.Position // the same for the links of dialects from 5.0 on
	needsNewer  bool
}

// visit examines a record, and reports whether earlier ones matter. A link always follows its event.
func (s *search) visit(r *store.Record) (more bool) {
	if link, ok := asLink(r); ok {
		after := link.cause.Next()
		if own := &s.of[link.by]; link.epoch == own.epoch && own.after == (store.Position{}) {
			own.after = after
		}
		if s.newest = laterOf(s.newest, after); link.newer {
			s.newestNewer = laterOf(s.newestNewer, after)
		}
	}
	passed := func(p store.Position) bool { return r.Position().Before(p) }
	more = !passed(s.newest) || s.needsNewer && !passed(s.newestNewer)
	for _, own := range s.of {
		more = more || own.epoch != firstEpoch && own.after == (store.Position{}) && !passed(own.reset)
	}
	return more
}

// start returns where a projection continues.
func (s *search) start(id id) store.Position {
	switch own := s.of[id]; {
	case own.bookmark.Behind && own.bookmark.Epoch == own.epoch:
		return laterOf(own.bookmark.position(), own.after) // a release without bookmarks may have written links since
	case own.after != (store.Position{}) || own.epoch != firstEpoch:
		return own.after
	case id == byCorrelation:
		return s.newestNewer
	}
	return s.newest
}
