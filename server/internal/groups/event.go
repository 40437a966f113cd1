package groups

import (
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/linked"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Event is an event of the stream of a group, or of its parked stream. Links were resolved when it was read.
type Event struct {
	Record   *store.Record // the original event, which acks name; it may be a link
	Target   *store.Record // the target of the link, nil if there is none
	Place    *Place        // nil unless a group on $all has offered it to a consumer
	Followed bool          // Record is a link, and was resolved
	Replayed bool          // it comes from the parked stream
}

// Number returns the number of the event in the stream that it was read from, or the number of its Place.
func (e *Event) Number() int64 {
	if e.Place != nil {
		return e.Place.Number
	}
	return e.Record.Number
}

// Subject returns the target of a link, or the event itself.
func (e *Event) Subject() *store.Record {
	if e.Target != nil {
		return e.Target
	}
	return e.Record
}

// Resolved returns the event as a client with resolved links gets it: the event, nil if a link has no target, and the
// link, nil if there is none.
func (e *Event) Resolved() (event, link *store.Record) {
	if e.Followed {
		return e.Target, e.Record
	}
	return e.Record, nil
}

// size returns the approximate size in bytes.
func (e *Event) size() int {
	n := len(e.Record.Encoded)
	if e.Target != nil {
		n += len(e.Target.Encoded)
	}
	return n
}

// Message is an event that was sent to a consumer or taken by HTTP.
type Message struct {
	Event
	Retries int

	consumer    *Consumer // the consumer whose slot it uses; nil if it was taken by HTTP or its slot is free again
	outstanding bool
	parking     bool
	reason      string // why it is parked
	failures    int    // how often parking has failed
	sent        time.Time
	expires     time.Time
	sameID      *Message // another message with the same id that was sent later
	heapIndex   int      // its index in the heap of table, from 1 on
	expiring    linked.Link[Message]
}

// Reason returns why the message is parked.
func (m *Message) Reason() string { return m.reason }

// table has the messages that are outstanding, parking, or use a slot.
type table struct {
	byID     map[uuid.UUID]*Message // the message that was sent first; others with the same id are its twins
	size     int                    // the number of outstanding messages
	lowest   []*Message             // a heap by number of messages that are outstanding, parking or retrying; replayed ones are not in it
	expiring linked.List[Message]   // the messages that time out, in the order in which they were sent
}

// add adds an outstanding message.
func (t *table) add(m *Message, timeout time.Duration, now time.Time) {
	m.outstanding, m.sent = true, now
	t.size++
	if t.byID == nil {
		t.byID = make(map[uuid.UUID]*Message)
	}
	if known := t.byID[m.Record.ID]; known == nil {
		t.byID[m.Record.ID] = m
	} else {
		for known.sameID != nil {
			known = known.sameID
		}
		known.sameID = m
	}
	t.track(m)
	if timeout != 0 {
		m.expires = now.Add(timeout)
		t.expiring.Add(m, &m.expiring)
	}
}

// find returns the message that an ack or nak of a consumer means: the one in a slot of this consumer, else the first
// outstanding one.
func (t *table) find(id uuid.UUID, of ID) *Message {
	var found *Message
	for m := t.byID[id]; m != nil; m = m.sameID {
		switch {
		case m.consumer != nil && m.consumer.ID == of:
			return m
		case m.outstanding && (found == nil || !found.outstanding):
			found = m
		}
	}
	return found
}

// endOutstanding says that a message is not outstanding any more.
func (t *table) endOutstanding(m *Message) {
	if !m.outstanding {
		return
	}
	m.outstanding = false
	t.size--
	t.expiring.Remove(&m.expiring)
}

// forget removes a message that is neither outstanding nor parking. Its id stays while it uses a slot.
func (t *table) forget(m *Message) {
	if m.outstanding || m.parking {
		return
	}
	t.pull(m)
	if m.consumer == nil {
		t.removeID(m)
	}
}

// removeID removes the id of a message.
func (t *table) removeID(m *Message) {
	first := t.byID[m.Record.ID]
	switch {
	case first == m && m.sameID == nil:
		delete(t.byID, m.Record.ID)
	case first == m:
		t.byID[m.Record.ID] = m.sameID
	default:
		for ; first != nil; first = first.sameID {
			if first.sameID == m {
				first.sameID = m.sameID
				break
			}
		}
	}
	m.sameID = nil
}

// The heap. A message has its index plus one in place, and 0 if it is not in the heap.

// track adds a message to the heap, so that the checkpoint stays below it.
func (t *table) track(m *Message) {
	if m.Replayed || m.heapIndex != 0 {
		return
	}
	t.lowest = append(t.lowest, m)
	m.heapIndex = len(t.lowest)
	t.up(m.heapIndex)
}

func (t *table) pull(m *Message) {
	i := m.heapIndex
	if i == 0 {
		return
	}
	n := len(t.lowest)
	t.swap(i, n)
	t.lowest[n-1] = nil
	t.lowest = t.lowest[:n-1]
	m.heapIndex = 0
	if i < n {
		t.down(i)
		t.up(i)
	}
}

func (t *table) up(i int) {
	for i > 1 && t.number(i) < t.number(i/2) {
		t.swap(i, i/2)
		i /= 2
	}
}

func (t *table) down(i int) {
	for {
		child := 2 * i
		if child+1 <= len(t.lowest) && t.number(child+1) < t.number(child) {
			child++
		}
		if child > len(t.lowest) || t.number(i) <= t.number(child) {
			return
		}
		t.swap(i, child)
		i = child
	}
}

func (t *table) number(i int) int64 { return t.lowest[i-1].Number() }

func (t *table) swap(i, k int) {
	t.lowest[i-1], t.lowest[k-1] = t.lowest[k-1], t.lowest[i-1]
	t.lowest[i-1].heapIndex, t.lowest[k-1].heapIndex = i, k
}
