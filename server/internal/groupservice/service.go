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

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Service runs the persistent subscription groups. It feeds them events, acks and clock ticks, and reads and writes the
// log on their behalf. Package groups decides what each group does.
//
// One lock guards all groups. It is held while a group's methods run and while pages are read, but never while waiting
// for a client or for the writer. The goroutine that calls Run delivers new commits and clock ticks.
type Service struct {
	node    *core.Node
	count   atomic.Int64 // the number of groups, readable without the lock so that calls can return early if it is 0
	running atomic.Bool  // true after the stored groups are loaded, until all groups are stopped

	// wake signals the Run goroutine that there is work to do. Sends never block, and the channel is never closed.
	wake  chan struct{}
	inbox inbox

	mu           sync.Mutex
	byKey        map[string]*group
	topics       map[string]*topic
	byID         map[messages.ID][]*Member
	bySession    map[any]*list.List // each client session's consumers, as a list of *Member
	entries      []*group           // all groups, in the order of the stored configuration
	deleting     map[string]int     // counts the uncommitted deletes of each group's checkpoint stream
	configStored map[string]bool    // the configuration streams that have an event, or had a write submitted
	readQueue    []*group           // groups that are waiting for the Run goroutine to read more pages
}

// topic is a stream (or $all) together with the groups that subscribe to it.
type topic struct {
	stream string
	groups []*group
	next   int64 // the next event number to pass to the groups; noNext for $all and after a hard delete
	queued bool  // the topic is already queued as having new events; guarded by inbox.mu

	nextInLog store.Position // the log position from which to pass new events to the groups; used only for $all
}

// group connects a group's state machine to the server: it performs the writes that the state machine asks for.
type group struct {
	*groups.Group
	service            *Service
	topic              *topic
	key                string
	parked, checkpoint string       // the names of the streams for parked messages and for checkpoints
	filter             *core.Filter // nil unless the group is on $all and has a filter
	filterErr          error        // set if the filter failed on an event, which stops the group before that event
	faulted            bool         // the group cannot read, because no record begins at its start position
	queued             bool         // the group is already waiting for the Run goroutine to read more pages
}

// noNext is used in place of the next event number when there is none: for a hard-deleted stream, and for $all.
const noNext = -1

const maxGroups = 1000

// New returns a service without groups. Load reads them from the log.
func New(n *core.Node) *Service {
	return &Service{
		node:         n,
		wake:         make(chan struct{}, 1),
		inbox:        inbox{watched: make(map[string]*topic)},
		byKey:        make(map[string]*group),
		topics:       make(map[string]*topic),
		byID:         make(map[messages.ID][]*Member),
		bySession:    make(map[any]*list.List),
		deleting:     make(map[string]int),
		configStored: make(map[string]bool),
	}
}

// Running reports whether the service has loaded the stored groups and has not stopped them since. It is briefly false
// on a node that has just become the leader.
func (s *Service) Running() bool { return s.running.Load() }

// Count returns the number of groups.
func (s *Service) Count() int { return int(s.count.Load()) }

// find returns the group with the given name on the given stream, or nil if there is none.
func (s *Service) find(stream, name string) *group {
	g := s.byKey[Key(stream, name)]
	if g == nil || g.Settings().Stream != stream {
		return nil
	}
	return g
}

// Key returns the string that identifies a group, both in the service and to its consumers.
func Key(stream, name string) string { return stream + "::" + name }

// add starts a group in memory, resuming from its stored checkpoint if there is one. It does not store the settings.
func (s *Service) add(settings *groups.Settings) (*group, error) {
	key := Key(settings.Stream, settings.Group)
	g := &group{
		service:    s,
		key:        key,
		parked:     ParkedStream(settings.Stream, settings.Group),
		checkpoint: streamPrefix + key + checkpointSuffix,
	}

	checkpoint, err := s.lastCheckpoint(g)
	if err != nil {
		return nil, err
	}
	if settings.Log != nil {
		if g.filter, err = CompileFilter(settings.Log.Filter); err != nil {
			return nil, err
		}
	}

	t := s.topics[settings.Stream]
	if t == nil {
		// Watch the stream before looking up its last event. Otherwise, an event committed in between would be missed.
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
		// Hand any undelivered events to the stream's existing groups before the new group joins. The new group will
		// read those events from the store, so it must not also get them as new events.
		s.deliverNewEvents(t, s.node.View())
	}
	g.topic = t

	if l := settings.Log; l != nil {
		if l.FromEnd && l.Lossy {
			l.Start = t.nextInLog
		}
		at := parseLogCheckpoint(checkpoint)
		g.Group = groups.NewOnLog(*settings, at, g, time.Now)
		g.faulted = l.BadStart && at == groups.NoPosition
		if g.faulted {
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
	wake.Up(s.wake) // wake the Run goroutine so that it starts its ticker
	return g, nil
}

// remove stops a group, drops its consumers and removes it from memory. Its stored data is not changed.
func (s *Service) remove(g *group) {
	g.Close()

	is := func(other *group) bool { return other == g }
	if s.byKey[g.key] == g { // after an update or a restart, the key already belongs to the new group
		delete(s.byKey, g.key)
	}
	s.entries = slices.DeleteFunc(s.entries, is)
	s.readQueue = slices.DeleteFunc(s.readQueue, is)
	s.count.Store(int64(len(s.entries)))

	g.topic.groups = slices.DeleteFunc(g.topic.groups, is)
	if len(g.topic.groups) == 0 {
		s.unwatchStream(g.topic)
	}
}

// Take returns up to n messages for a client that polls over HTTP. It returns false if the group does not exist or is
// on $all.
func (s *Service) Take(stream, name string, n, bytes int) (taken []groups.Taken, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	g := s.find(stream, name)
	if g == nil || g.Settings().Log != nil {
		return nil, false
	}
	return g.Take(n, bytes), true
}

// Ack passes a consumer's acks to the group with the given key.
func (s *Service) Ack(key []byte, consumerID messages.ID, ids []uuid.UUID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.byKey[string(key)]; g != nil && g.filterErr == nil {
		g.Ack(groups.ID(consumerID), ids)
		s.readForGroup(g)
	}
}

// Nak passes a consumer's nacks to the group with the given key.
func (s *Service) Nak(key []byte, consumerID messages.ID, ids []uuid.UUID, action groups.Action, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.byKey[string(key)]; g != nil && g.filterErr == nil {
		g.Nak(groups.ID(consumerID), ids, action, text)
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

// StopAll stops all groups and drops their consumers. The stored configuration, checkpoints and parked messages remain.
func (s *Service) StopAll() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.running.Store(false)
	for _, g := range slices.Clone(s.entries) {
		s.remove(g)
	}
}
