package groupservice

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

const (
	// maxPagesAtOnce is how many pages are read for a group before it is the turn of others.
	maxPagesAtOnce = 16
	tickInterval   = time.Second
)

// news is what the writer has to tell the groups. Its lock is held only for a moment.
type news struct {
	mu      sync.Mutex
	watched map[string]*topic
	written []*topic // streams with new events
	done    []func() // functions to call with the lock of the service
}

func (s *Service) watchStream(t *topic) {
	s.topics[t.stream] = t
	s.count.Add(1) // from now on the writer reports new events
	s.news.mu.Lock()
	s.news.watched[t.stream] = t
	s.news.mu.Unlock()
}

func (s *Service) unwatchStream(t *topic) {
	delete(s.topics, t.stream)
	s.count.Store(int64(len(s.entries)))
	s.news.mu.Lock()
	delete(s.news.watched, t.stream)
	s.news.mu.Unlock()
}

// Run passes new events and the time to the groups, until the server is closed.
func (s *Service) Run() {
	var ticker *time.Ticker
	var tick <-chan time.Time
	for {
		switch some := s.count.Load() > 0; {
		case some && ticker == nil:
			ticker = time.NewTicker(tickInterval)
			tick = ticker.C
		case !some && ticker != nil:
			ticker.Stop()
			ticker, tick = nil, nil
		}
		select {
		case <-s.wake:
			s.deliverNews()
		case <-tick:
			s.tick()
		case <-s.node.Stop:
			if ticker != nil {
				ticker.Stop()
			}
			return
		}
	}
}

// Committed tells the groups that streams have new events. The writer calls it after each commit.
func (s *Service) Committed(streams []string) {
	if s.count.Load() == 0 {
		return
	}
	s.news.mu.Lock()
	some := false
	mark := func(stream string) {
		if t := s.news.watched[stream]; t != nil && !t.marked {
			t.marked, some = true, true
			s.news.written = append(s.news.written, t)
		}
	}
	for _, stream := range streams {
		mark(stream)
	}
	if len(streams) > 0 {
		mark(access.AllStreams)
	}
	s.news.mu.Unlock()
	if some {
		core.Signal(s.wake)
	}
}

// runLater calls a function with the lock of the service, from the goroutine of Run. The writer uses it, because it
// must not wait for the lock.
func (s *Service) runLater(do func()) {
	s.news.mu.Lock()
	s.news.done = append(s.news.done, do)
	s.news.mu.Unlock()
	core.Signal(s.wake)
}

// deliverNews passes everything on that the writer has told.
func (s *Service) deliverNews() {
	s.news.mu.Lock()
	written, done := s.news.written, s.news.done
	s.news.written, s.news.done = nil, nil
	for _, t := range written {
		t.marked = false
	}
	s.news.mu.Unlock()

	s.mu.Lock()
	for _, do := range done {
		do()
	}
	v := s.node.View()
	for _, t := range written {
		s.deliverNewEvents(t, v)
	}
	hungry := s.unfinished
	s.unfinished = nil
	s.mu.Unlock()

	for _, g := range hungry { // clients get the lock between two groups
		s.mu.Lock()
		g.queued = false
		s.readForGroup(g)
		s.mu.Unlock()
	}
}

// readLater lets the goroutine of Run read the pages that a group wants.
func (s *Service) readLater(g *group) {
	if _, wants := g.Wants(); wants && !g.queued {
		g.queued = true
		s.unfinished = append(s.unfinished, g)
		core.Signal(s.wake)
	}
}

func (s *Service) tick() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.entries {
		if g.filterErr != nil {
			continue
		}
		g.Tick()
		if !g.queued {
			s.readForGroup(g)
		}
	}
}

// deliverNewEvents passes the new events of a stream to its groups.
func (s *Service) deliverNewEvents(t *topic, v core.View) {
	if t.stream == access.AllStreams {
		s.succeeded(t.deliverLog(v))
	}
	if t.next == noNext {
		return
	}
	err := v.Store.Events(t.stream, t.next, store.DeletedNumber, v.At, func(r *store.Record) bool {
		plain := groups.Event{Record: r}
		followed, known := plain, false
		for _, g := range t.groups {
			if !g.Settings().ResolveLinks {
				g.Live(plain)
				continue
			}
			if !known {
				followed, known = eventOf(v, r, true), true
			}
			g.Live(followed)
		}
		t.next = r.Number + 1
		if r.Number == store.DeletedNumber {
			t.next = noNext
		}
		return true
	})
	s.succeeded(err)
}

// readForGroup reads the pages that a group wants.
func (s *Service) readForGroup(g *group) {
	for range maxPagesAtOnce {
		r, ok := g.Wants()
		if !ok || g.faulted {
			return
		}
		v := s.node.View()
		// The group gets all new events before the page is read, so that it can tell which events of the page it has
		// already.
		s.deliverNewEvents(g.topic, v)
		if g.Settings().Log != nil && !r.Parked {
			if g.filterErr != nil || !s.succeeded(g.readLogPage(v, r.Count)) {
				return
			}
			if g.filter.TurnIsOver() {
				break
			}
			continue
		}
		stream, follow := g.topic.stream, g.Settings().ResolveLinks
		if r.Parked {
			stream, follow = g.parked, true
		}
		events, next, end, err := readPage(v, stream, r, follow)
		if !s.succeeded(err) {
			return
		}
		if r.Parked {
			g.ParkedPage(events, next, end)
		} else {
			g.Page(events, next, end)
		}
	}
	s.readLater(g)
}

// succeeded logs an error of the store, and returns true if there is none.
func (s *Service) succeeded(err error) bool {
	if err != nil {
		s.node.Log.LogAttrs(context.Background(), slog.LevelError, "persistent subscription cannot read the database", slog.Any("err", err))
	}
	return err == nil
}

// readPage reads a page for a group. Permissions are not checked.
func readPage(v core.View, stream string, r groups.Read, follow bool) (events []groups.Event, next int64, end bool, err error) {
	if r.Count <= 0 {
		return nil, -1, true, nil
	}
	m := messages.StreamRead{Stream: stream, From: r.From, Count: int32(r.Count)}
	p, err := v.ReadPage(&m, func(record *store.Record) {
		e := eventOf(v, record, follow)
		e.Replayed = r.Parked
		events = append(events, e)
	})
	if text := core.ReadError(""); errors.As(err, &text) {
		return nil, -1, true, nil
	}
	return events, p.Next, p.EndOfStream, err
}

// eventOf returns an event in the form that groups use.
func eventOf(v core.View, r *store.Record, follow bool) groups.Event {
	e := groups.Event{Record: r}
	if follow && r.Type == core.TypeLink {
		e.Followed = true
		e.Target, _, _ = v.Follow(r) // if the target cannot be read, the link is delivered without it
	}
	return e
}
