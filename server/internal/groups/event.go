package groups

import (
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/linked"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Event is an event that was read from a group's stream or from its parked stream. Links are resolved at read time.
type Event struct {
	Record   *store.Record // the event as stored, possibly a link; acks refer to its ID
	Target   *store.Record // the event that the link points to, nil if there is none
	Offset   *Offset       // set when a group on $all first offers the event to a consumer; otherwise nil
	Followed bool          // Record is a link, and was resolved
	Replayed bool          // the event was read from the parked stream
}

// Number returns the event's number in the stream that it was read from, or the number that a group on $all gave it.
func (e *Event) Number() int64 {
	if e.Offset != nil {
		return e.Offset.Number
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

// size returns the approximate size in bytes.
func (e *Event) size() int {
	n := len(e.Record.Encoded)
	if e.Target != nil {
		n += len(e.Target.Encoded)
	}
	return n
}

// Message is an event that was delivered to a consumer or fetched over HTTP, along with its delivery state.
type Message struct {
	Event
	Retries int

	consumer    *Consumer // whose slot the message occupies; nil if it was fetched over HTTP or the slot was freed
	outstanding bool
	parking     bool
	reason      string // why the message is being parked
	parkWrites  int    // how many writes to the parked stream have been attempted
	sent        time.Time
	expires     time.Time
	sameID      *Message // the next delivered message that has the same event ID
	heapIndex   int      // 1-based index in the table's min-heap; 0 if the message is not in the heap
	expiring    linked.Link[Message]
}

// Reason returns why the message is parked.
func (m *Message) Reason() string { return m.reason }

// Taken is a message that has left its group for a client, with the number of its earlier deliveries.
type Taken struct {
	Event
	Retries int
}

// table keeps track of delivered messages, so that the group can match acks, detect timeouts and compute its
// checkpoint.
type table struct {
	// byID finds the message for an ack. Event IDs can repeat, so each entry is the head of a list in delivery order.
	byID map[uuid.UUID]*Message
	size int // how many messages are outstanding
	// lowest is a min-heap of unfinished messages by event number. The checkpoint must stop short of lowest[0].
	lowest   []*Message
	expiring linked.List[Message] // the outstanding messages that have a timeout, in delivery order
}

// add records that m was delivered and now awaits an ack. With a timeout of 0, the message never expires.
func (t *table) add(m *Message, timeout time.Duration, now time.Time) {
	m.outstanding = true
	m.sent = now
	t.size++

	if t.byID == nil {
		t.byID = make(map[uuid.UUID]*Message)
	}
	if last := t.byID[m.Record.ID]; last == nil {
		t.byID[m.Record.ID] = m
	} else {
		for last.sameID != nil {
			last = last.sameID
		}
		last.sameID = m
	}

	t.track(m)
	if timeout != 0 {
		m.expires = now.Add(timeout)
		t.expiring.Add(m, &m.expiring)
	}
}

// find returns the message that a consumer's ack or nack refers to, or nil. Several messages can share an event ID. It
// prefers one that this consumer is working on, and otherwise picks the oldest one that awaits an ack.
func (t *table) find(id uuid.UUID, consumerID ID) *Message {
	var found *Message
	for m := t.byID[id]; m != nil; m = m.sameID {
		switch {
		case m.consumer != nil && m.consumer.ID == consumerID:
			return m
		case m.outstanding && (found == nil || !found.outstanding):
			found = m
		}
	}
	return found
}

// endOutstanding records that m no longer awaits an ack, and cancels its timeout.
func (t *table) endOutstanding(m *Message) {
	if !m.outstanding {
		return
	}
	m.outstanding = false
	t.size--
	t.expiring.Remove(&m.expiring)
}

// forget removes a finished message from the table, so that the checkpoint can move past it. It does nothing while the
// message still awaits an ack or is being parked.
func (t *table) forget(m *Message) {
	if m.outstanding || m.parking {
		return
	}
	t.untrack(m)

	// While the message occupies a consumer's slot, that consumer's ack must still be able to find it.
	if m.consumer == nil {
		t.removeID(m)
	}
}

// removeID removes m from the index by event ID, so that acks no longer find it.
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

// track adds m to the heap of unfinished messages, which keeps the checkpoint from moving past it. Messages replayed
// from the parked stream are ignored, because they do not affect the checkpoint.
func (t *table) track(m *Message) {
	if m.Replayed || m.heapIndex != 0 {
		return
	}
	t.lowest = append(t.lowest, m)
	m.heapIndex = len(t.lowest)
	t.up(m.heapIndex)
}

// untrack removes m from the heap of unfinished messages, if it is there.
func (t *table) untrack(m *Message) {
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
	t.lowest[i-1].heapIndex = i
	t.lowest[k-1].heapIndex = k
}
