package groupservice

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

const (
	// maxPagesAtOnce limits how many pages one group reads in a row, so that it cannot starve the other groups.
	maxPagesAtOnce = 16
	tickInterval   = time.Second
)

// inbox carries notifications from the log writer to the Run goroutine. It has its own briefly held lock, so that the
// writer never has to wait for the service's lock.
type inbox struct {
	mu        sync.Mutex
	watched   map[string]*topic
	written   []*topic // the watched streams that have new events
	callbacks []func() // callbacks to run while holding the service's lock
}

func (s *Service) watchStream(t *topic) {
	s.topics[t.stream] = t
	s.count.Add(1) // count the new group early, because the service ignores commits while it has no groups
	s.inbox.mu.Lock()
	s.inbox.watched[t.stream] = t
	s.inbox.mu.Unlock()
}

func (s *Service) unwatchStream(t *topic) {
	delete(s.topics, t.stream)
	s.count.Store(int64(len(s.entries)))
	s.inbox.mu.Lock()
	delete(s.inbox.watched, t.stream)
	s.inbox.mu.Unlock()
}

// Run feeds new events and clock ticks to the groups until the server is closed.
func (s *Service) Run() {
	var ticker *time.Ticker
	var tick <-chan time.Time
	for {
		// The ticker runs only while there are groups.
		switch hasGroups := s.count.Load() > 0; {
		case hasGroups && ticker == nil:
			ticker = time.NewTicker(tickInterval)
			tick = ticker.C
		case !hasGroups && ticker != nil:
			ticker.Stop()
			ticker, tick = nil, nil
		}

		select {
		case <-s.wake:
			s.processInbox()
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

// Committed notifies the service that streams have new events. The writer calls it after each commit.
func (s *Service) Committed(streams []string) {
	if s.count.Load() == 0 {
		return
	}

	s.inbox.mu.Lock()
	anyQueued := false
	enqueue := func(stream string) {
		if t := s.inbox.watched[stream]; t != nil && !t.queued {
			t.queued = true
			anyQueued = true
			s.inbox.written = append(s.inbox.written, t)
		}
	}

	for _, stream := range streams {
		enqueue(stream)
	}
	if len(streams) > 0 {
		enqueue(access.AllStreams)
	}
	s.inbox.mu.Unlock()

	if anyQueued {
		wake.Up(s.wake)
	}
}

// runLater schedules do to run on the Run goroutine, with the service's lock held. The log writer's callbacks use it,
// because they must not block on that lock.
func (s *Service) runLater(do func()) {
	s.inbox.mu.Lock()
	s.inbox.callbacks = append(s.inbox.callbacks, do)
	s.inbox.mu.Unlock()
	wake.Up(s.wake)
}

// processInbox does the work that was queued for the Run goroutine: it runs the scheduled callbacks, passes newly
// committed events to the groups, and continues postponed reads.
func (s *Service) processInbox() {
	s.inbox.mu.Lock()
	written, callbacks := s.inbox.written, s.inbox.callbacks
	s.inbox.written = nil
	s.inbox.callbacks = nil
	for _, t := range written {
		t.queued = false
	}
	s.inbox.mu.Unlock()

	s.mu.Lock()
	for _, do := range callbacks {
		do()
	}
	v := s.node.View()
	for _, t := range written {
		s.deliverNewEvents(t, v)
	}
	queued := s.readQueue
	s.readQueue = nil
	s.mu.Unlock()

	// Release the lock after each group, so that client requests do not have to wait for all the reads.
	for _, g := range queued {
		s.mu.Lock()
		g.queued = false
		s.readForGroup(g)
		s.mu.Unlock()
	}
}

// readLater queues a group that needs more events, so that the service's background goroutine reads them for it.
func (s *Service) readLater(g *group) {
	if _, wants := g.Wants(); wants && !g.queued {
		g.queued = true
		s.readQueue = append(s.readQueue, g)
		wake.Up(s.wake)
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

// deliverNewEvents passes the events committed to a stream since the previous call to all groups on that stream.
func (s *Service) deliverNewEvents(t *topic, v core.View) {
	if t.stream == access.AllStreams {
		err := t.deliverLog(v)
		s.succeeded(err)
	}
	if t.next == noNext {
		return
	}

	err := v.Store.Events(t.stream, t.next, store.DeletedNumber, v.At, func(r *store.Record) bool {
		plain := groups.Event{Record: r}
		followed, resolved := plain, false
		for _, g := range t.groups {
			if !g.Settings().ResolveLinks {
				g.Live(plain)
				continue
			}
			if !resolved {
				followed = eventOf(v, r, true)
				resolved = true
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

// readForGroup reads the pages of events that a group has requested, and hands them to the group. If that takes too
// many pages or too much filtering, it schedules the rest for later. The caller must hold the service's lock.
func (s *Service) readForGroup(g *group) {
	for range maxPagesAtOnce {
		r, ok := g.Wants()
		if !ok || g.faulted {
			return
		}

		v := s.node.View()
		// Pass on new events first. The page may contain them too, and the group can then skip those duplicates.
		s.deliverNewEvents(g.topic, v)

		if g.Settings().Log != nil && !r.Parked {
			if g.filterErr != nil {
				return
			}
			if err := g.readLogPage(v, r.Count); !s.succeeded(err) {
				return
			}
			if g.filter.IsBudgetSpent() {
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

// succeeded reports whether err is nil. Otherwise, it logs err as a failure to read the database.
func (s *Service) succeeded(err error) bool {
	if err != nil {
		s.node.Log.LogAttrs(context.Background(), slog.LevelError, "persistent subscription cannot read the database", slog.Any("err", err))
	}
	return err == nil
}

// readPage reads one page of a stream on behalf of a group. It does not check permissions.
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
	if errors.As(err, new(core.ReadError)) {
		return nil, -1, true, nil
	}
	return events, p.Next, p.EndOfStream, err
}

// eventOf wraps a stored record in a groups.Event. If follow is true and the record is a link, it also reads the
// target.
func eventOf(v core.View, r *store.Record, follow bool) groups.Event {
	e := groups.Event{Record: r}
	if follow && r.Type == core.TypeLink {
		e.Followed = true
		e.Target, _, _ = v.Follow(r) // if the target cannot be read, the link is delivered without it
	}
	return e
}
