package groupservice

import (
	"container/list"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/access"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Service runs the groups of persistent subscriptions. It passes events, acks and the time to the groups, and reads and
// writes the log for them. What a group does is decided by package groups.
//
// One lock guards all groups. It is held while a group decides and while pages are read, but never while somebody waits
// for a client or for the writer. The goroutine of Run passes on what the writer has committed, and the time.
type Service struct {
	node    *core.Node
	count   atomic.Int64 // the number of groups; without any, most calls return at once
	running atomic.Bool  // between Load and EndAll

	// wake tells the goroutine of Run that there is something new. Senders do not block, and nobody closes it.
	wake chan struct{}
	news news

	mu           sync.Mutex
	byKey        map[string]*group
	topics       map[string]*topic
	byID         map[messages.ID][]*Member
	bySession    map[any]*list.List // of *Member
	entries      []*group           // in the order of the stored configuration
	deleting     map[string]int     // deletes of checkpoints, by group, that are not committed yet
	configStored map[string]bool    // by stream: an event with groups was written, or will be
	unfinished   []*group           // groups with more pages to read
}

// news is what the writer has to tell the groups. Its lock is held only for a moment.
type news struct {
	mu      sync.Mutex
	watched map[string]*topic
	written []*topic // streams with new events
	done    []func() // functions to call with the lock of the service
}

// topic is a stream with groups, or $all.
type topic struct {
	stream string
	groups []*group
	next   int64 // the number of the next event for the groups, noNext after a tombstone and for $all
	marked bool  // it is in news.written; the lock of news guards it
}

// group is a group and the names of its streams.
type group struct {
	*groups.Group
	service            *Service
	topic              *topic
	key                string
	parked, checkpoint string                   // the names of its streams
	picks              func(*store.Record) bool // the filter of a group on $all
	queued             bool                     // it waits for its turn to read more pages
}

// noNext is the next event of a deleted stream.
const noNext = -1

const (
	maxGroups = 1000
	// maxPagesAtOnce is how many pages are read for a group before it is the turn of others.
	maxPagesAtOnce = 16
	tickInterval   = time.Second
)

// New returns a service without groups. Load reads them from the log.
func New(n *core.Node) *Service {
	s := &Service{
		node: n, wake: make(chan struct{}, 1),
		news:  news{watched: make(map[string]*topic)},
		byKey: make(map[string]*group), topics: make(map[string]*topic),
		byID: make(map[messages.ID][]*Member), bySession: make(map[any]*list.List),
		deleting: make(map[string]int), configStored: make(map[string]bool),
	}
	return s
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
		if t.stream == access.AllStreams {
			for _, g := range t.groups {
				g.Grown()
				s.readLater(g)
			}
		}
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
		g.Tick()
		if !g.queued {
			s.readForGroup(g)
		}
	}
}

// deliverNewEvents passes the new events of a stream to its groups.
func (s *Service) deliverNewEvents(t *topic, v core.View) {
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
		if !ok {
			return
		}
		v := s.node.View()
		if g.Settings().Log != nil && !r.Parked {
			if !s.succeeded(g.readLogPage(v, r.Count)) {
				return
			}
			continue
		}
		// The group gets all new events before the page is read, so that it can tell which events of the page it has
		// already.
		s.deliverNewEvents(g.topic, v)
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
		s.node.Log.LogAttrs(context.Background(), slog.LevelError, "a group could not read the store", slog.Any("err", err))
	}
	return err == nil
}

// readPage reads a page for a group. Rights are not checked.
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

// Running reports whether the service has loaded the stored groups, and not ended them. A node is the leader a moment
// before it has loaded them.
func (s *Service) Running() bool { return s.running.Load() }

// Count returns the number of groups.
func (s *Service) Count() int { return int(s.count.Load()) }

// find returns a group, nil if there is none.
func (s *Service) find(stream, name string) *group {
	g := s.byKey[Key(stream, name)]
	if g == nil || g.Settings().Stream != stream {
		return nil
	}
	return g
}

// Key returns the name of a group that its consumers get.
func Key(stream, name string) string { return stream + "::" + name }

// add creates a group. Other groups of the stream get the events first that are committed by now, because the new group
// will read them as history.
func (s *Service) add(settings *groups.Settings) (*group, error) {
	key := Key(settings.Stream, settings.Group)
	g := &group{
		service: s, key: key,
		parked: ParkedStream(settings.Stream, settings.Group), checkpoint: streamPrefix + key + checkpointSuffix,
	}
	checkpoint, err := s.lastCheckpoint(g)
	if err == nil && settings.Log != nil {
		g.picks, err = CompileFilter(settings.Log.Filter)
	}
	if err != nil {
		return nil, err
	}
	t := s.topics[settings.Stream]
	if t == nil {
		// The stream is watched before its end is read, so that no event is missed in between.
		t = &topic{stream: settings.Stream, next: noNext}
		s.watchStream(t)
		v := s.node.View()
		head, err := v.Store.Head(t.stream, v.At)
		if err != nil {
			s.unwatchStream(t)
			return nil, err
		}
		if !head.Tombstoned && settings.Log == nil {
			t.next = head.Last + 1
		}
	} else {
		s.deliverNewEvents(t, s.node.View())
	}
	g.topic = t
	if settings.Log != nil {
		g.Group = groups.NewOnLog(*settings, parseLogCheckpoint(checkpoint), g, time.Now)
	} else {
		g.Group = groups.New(*settings, parseCheckpoint(checkpoint), g, time.Now)
		g.Rules = s.node.Dialect.GroupRules()
	}
	t.groups = append(t.groups, g)
	s.byKey[key] = g
	s.entries = append(s.entries, g)
	s.count.Store(int64(len(s.entries)))
	core.Signal(s.wake) // Run starts its ticker
	return g, nil
}

// remove ends a group.
func (s *Service) remove(g *group) {
	g.Close()
	is := func(other *group) bool { return other == g }
	delete(s.byKey, g.key)
	s.entries = slices.DeleteFunc(s.entries, is)
	s.unfinished = slices.DeleteFunc(s.unfinished, is)
	s.count.Store(int64(len(s.entries)))
	if g.topic.groups = slices.DeleteFunc(g.topic.groups, is); len(g.topic.groups) == 0 {
		s.unwatchStream(g.topic)
	}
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

// Take returns messages of a group to a caller that is not a consumer, and false if there is no such group on a
// stream.
func (s *Service) Take(stream, name string, n, bytes int) (taken []groups.Taken, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.find(stream, name)
	if g == nil || g.Settings().Log != nil {
		return nil, false
	}
	return g.Take(n, bytes), true
}

// Ack acks messages of a consumer.
func (s *Service) Ack(key []byte, of messages.ID, ids []uuid.UUID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.byKey[string(key)]; g != nil {
		g.Ack(groups.ID(of), ids)
		s.readForGroup(g)
	}
}

// Nak naks messages of a consumer.
func (s *Service) Nak(key []byte, of messages.ID, ids []uuid.UUID, action groups.Action, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.byKey[string(key)]; g != nil {
		g.Nak(groups.ID(of), ids, action, text)
		s.readForGroup(g)
	}
}

// Stats returns the statistics of a group, and false if there is no such group.
func (s *Service) Stats(stream, name string) (groups.Stats, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.find(stream, name)
	if g == nil {
		return groups.Stats{}, false
	}
	return g.Stats(), true
}

// AllStats returns the statistics of the groups of a stream, or of all groups for "".
func (s *Service) AllStats(stream string) []groups.Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []groups.Stats
	seen := make(map[*topic]bool)
	for _, g := range s.entries {
		if seen[g.topic] || (stream != "" && g.topic.stream != stream) {
			continue
		}
		seen[g.topic] = true
		for _, same := range g.topic.groups {
			all = append(all, same.Stats())
		}
	}
	return all
}

// EndAll ends all groups and tells their consumers. The stored configuration, checkpoints and parked messages stay.
func (s *Service) EndAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running.Store(false)
	for _, g := range slices.Clone(s.entries) {
		s.remove(g)
	}
}
