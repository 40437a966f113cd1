package groupservice

import (
	"container/list"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/messages"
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

// topic is a stream with groups, or $all.
type topic struct {
	stream string
	groups []*group
	next   int64 // the number of the next event for the groups, noNext after a tombstone and for $all
	marked bool  // it is in news.written; the lock of news guards it

	nextInLog store.Position // for $all: where the next new event is
}

// group is a group and the names of its streams.
type group struct {
	*groups.Group
	service            *Service
	topic              *topic
	key                string
	parked, checkpoint string       // the names of its streams
	filter             *core.Filter // of a group on $all
	filterErr          error        // the filter has failed on an event, so the group has stopped before it
	faulted            bool         // it cannot read from its start, see groups.LogSettings.BadStart
	queued             bool         // it waits for its turn to read more pages
}

// noNext is the next event of a deleted stream.
const noNext = -1

const maxGroups = 1000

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
		g.filter, err = CompileFilter(settings.Log.Filter)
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
		t.nextInLog = store.Position{Commit: v.At + 1}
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
	if l := settings.Log; l != nil {
		if l.FromEnd && l.Lossy {
			l.Start = t.nextInLog
		}
		at := parseLogCheckpoint(checkpoint)
		g.Group = groups.NewOnLog(*settings, at, g, time.Now)
		if g.faulted = l.BadStart && at == groups.NoPosition; g.faulted {
			s.node.Log.LogAttrs(context.Background(), slog.LevelWarn, "persistent subscription dropped its consumers because its start is not the position of an event: update its start position",
				slog.String("group", key), slog.String("start", l.Start.String()))
		}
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
	if g := s.byKey[string(key)]; g != nil && g.filterErr == nil {
		g.Ack(groups.ID(of), ids)
		s.readForGroup(g)
	}
}

// Nak naks messages of a consumer.
func (s *Service) Nak(key []byte, of messages.ID, ids []uuid.UUID, action groups.Action, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.byKey[string(key)]; g != nil && g.filterErr == nil {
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
