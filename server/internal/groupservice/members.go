package groupservice

import (
	"container/list"
	"slices"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/groups"
)

// Member is a consumer of a group.
type Member struct {
	groups.Consumer
	Session   any // the session of the consumer, compared with ==
	group     *group
	inSession *list.Element // the member's element in its session's list of consumers, kept for fast removal
}

// maxConsumers limits how many consumers one client session may have, across all groups.
const maxConsumers = 100_000

// ConnectResult says whether a consumer was connected to a group.
type ConnectResult uint8

// The results of Service.Connect.
const (
	Connected       ConnectResult = iota
	ConnectedBefore               // the group already has a consumer with this ID, which stays connected
	NoGroup
	GroupFull
	FilterFailed // the group's filter has failed; the returned error has the cause
)

// Connect adds a consumer to a group. Before the consumer gets its first message, Connect calls confirm with the key of
// the group.
func (s *Service) Connect(stream, name string, m *Member, confirm func(key string, again bool) error) (ConnectResult, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	g, members := s.find(stream, name), s.bySession[m.Session]
	id := messages.ID(m.ID)
	switch {
	case g == nil, g.Settings().Log != nil && !m.GRPC:
		return NoGroup, nil
	case g.filterErr != nil:
		return FilterFailed, g.filterErr
	case g.Full(), members != nil && members.Len() >= maxConsumers:
		return GroupFull, nil
	case slices.ContainsFunc(s.byID[id], func(other *Member) bool { return other.group == g }):
		return ConnectedBefore, confirm(g.key, true)
	}

	if err := confirm(g.key, false); err != nil {
		return Connected, err
	}

	m.group = g
	s.byID[id] = append(s.byID[id], m)
	if members == nil {
		members = list.New()
		s.bySession[m.Session] = members
	}
	m.inSession = members.PushBack(m)

	g.Connect(&m.Consumer)
	if g.faulted {
		g.Unsubscribe(&m.Consumer)
	}
	s.readForGroup(g)
	return Connected, nil
}

// Unsubscribe removes all consumers with the given ID, whichever session they belong to.
func (s *Service) Unsubscribe(id messages.ID) {
	if s.count.Load() == 0 {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range slices.Clone(s.byID[id]) {
		m.group.Unsubscribe(&m.Consumer)
		s.readForGroup(m.group)
	}
}

// UnsubscribeLater removes the consumer asynchronously, so it is safe to call from a Receiver.
func (m *Member) UnsubscribeLater() {
	g := m.group
	g.service.runLater(func() {
		g.Unsubscribe(&m.Consumer)
		g.service.readForGroup(g)
	})
}

// DisconnectSession removes the consumers of a session that has ended.
func (s *Service) DisconnectSession(session any) {
	if s.count.Load() == 0 {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	members := s.bySession[session]
	if members == nil {
		return
	}

	byGroup := make(map[*group][]*groups.Consumer)
	for e := members.Front(); e != nil; e = e.Next() {
		m := e.Value.(*Member)
		byGroup[m.group] = append(byGroup[m.group], &m.Consumer)
	}

	for g, consumers := range byGroup {
		g.Disconnect(consumers...)
		s.readForGroup(g)
	}
}

// FilterError returns why the filter of the group has failed, or nil. Receiver.Drop calls it.
func (m *Member) FilterError() error { return m.group.filterErr }

// Dropped unregisters a consumer that its group has dropped. Receiver.Drop calls it, with the service's lock held.
func (m *Member) Dropped() {
	s, id := m.group.service, messages.ID(m.ID)
	is := func(other *Member) bool { return other == m }
	if rest := slices.DeleteFunc(s.byID[id], is); len(rest) > 0 {
		s.byID[id] = rest
	} else {
		delete(s.byID, id)
	}

	members := s.bySession[m.Session]
	members.Remove(m.inSession)
	if members.Len() == 0 {
		delete(s.bySession, m.Session)
	}
}
