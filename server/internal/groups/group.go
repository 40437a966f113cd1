package groups

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// ID is the correlation id of a consumer.
type ID [16]byte

// Outputs does what a group decides. It must not call the group.
type Outputs interface {
	// Park writes a message to the parked stream. Group.Parked has to be called with the result.
	Park(m *Message)
	// Checkpoint writes a checkpoint. Group.CheckpointWritten has to be called at the end. There is one at a time.
	// A group on $all stores the position, and any other group the number.
	Checkpoint(number int64, at store.Position)
	// Replayed hides the parked messages before a number, because they were replayed.
	Replayed(before int64)
}

// Receiver gets the messages of a consumer. It must not call the group.
type Receiver interface {
	Deliver(e *Event, retries int)
	// Drop says that the consumer gets no more messages.
	Drop()
}

// Consumer is a connection to a group.
type Consumer struct {
	ID       ID
	User     string // "" for an anonymous user
	From     string // its address
	Name     string // the name that the client has given its connection
	GRPC     bool   // the newest Rules apply to its messages in each dialect
	Window   int    // how many messages it may have at once
	Receiver Receiver

	slotsInUse int // the number of its slots in use
	total      int64
	lastTotal  int64
	latencies  *latencies // nil without statistics
	buckets    int        // its share, for the strategy Pinned
}

func (c *Consumer) free() int { return c.Window - c.slotsInUse }

// Action says what a nak wants.
type Action int32

// The actions of a nak. Stop does the same as Skip, and Unknown the same as Retry.
const (
	Unknown Action = iota
	Park
	Retry
	Skip
	Stop
)

// Read is a page that a group wants.
type Read struct {
	Parked bool // from the parked stream, with links resolved
	From   int64
	Count  int // if it is not positive, the page is empty and the last one
}

// parkAttempts is how often the group tries to write a message to the parked stream.
const parkAttempts = 6

// Rules has the differences of newer versions.
type Rules struct {
	FreeSlots bool // an ack or nak frees the slot of its message, even that of another consumer: from 5.0 on
	// ZeroTimeout: a message timeout of 0 ends at the next check, which is once a second, and not never: from 20.6 on.
	ZeroTimeout bool
	// KeepCounts: messages of a lost consumer keep their number of retries, and may be parked: from 20.6 on.
	KeepCounts bool
	// ReplaysLast: replayed messages are sent in the order of the parked stream, after retried ones, and not in the
	// order of the events: from 21.10 on.
	ReplaysLast bool
}

// newestRules are the rules of the versions that have groups on $all.
var newestRules = Rules{FreeSlots: true, ZeroTimeout: true, KeepCounts: true, ReplaysLast: true}

// rulesFor returns the rules for the messages of a consumer, which may be nil.
func (g *Group) rulesFor(c *Consumer) Rules {
	if c != nil && c.GRPC {
		return newestRules
	}
	return g.Rules
}

// Group is the state machine of a group. Its methods are the inputs. They must not be called at the same time.
type Group struct {
	Rules Rules // set before the group is used

	settings Settings
	out      Outputs
	now      func() time.Time
	strategy strategy
	log      *logState // nil unless the group is on $all
	closed   bool

	consumers []*Consumer // in the order in which they connected
	free      int         // free slots of all consumers

	live     bool
	reading  bool  // a page is wanted
	next     int64 // the number of its first event
	retrying queue
	buffer   queue
	aside    recent
	table    table

	replaying            bool
	replayNext, replayTo int64

	lastSent         int64 // the highest number that was sent, -1 if there is none
	checkpoint       int64 // the last one that was written, -1 if there is none
	checkpointAt     time.Time
	writing          bool // a checkpoint is being written
	lastKnown        int64
	total, lastTotal int64
	lastStats        time.Time
}

// New returns a group that continues after a checkpoint, or begins as its settings say if checkpoint is nil.
func New(settings Settings, checkpoint *int64, out Outputs, now func() time.Time) *Group {
	g := &Group{
		settings: settings, out: out, now: now, strategy: newStrategy(settings.Strategy),
		next: max(settings.StartFrom, 0), live: settings.StartFrom < 0,
		aside:    recent{limit: min(int(settings.LiveBuffer), maxBuffer)},
		lastSent: -1, checkpoint: -1, lastKnown: -1, lastStats: now(),
	}
	if checkpoint != nil {
		g.live = *checkpoint == math.MaxInt64 // the stream was deleted, and has no more events
		g.next = *checkpoint + 1
	}
	g.read()
	return g
}

// Settings returns the settings of the group.
func (g *Group) Settings() *Settings { return &g.settings }

// Wants returns the next page to read, and false if there is none. Call Live for all events that are committed before
// the page is read.
func (g *Group) Wants() (Read, bool) {
	switch {
	case g.reading:
		return Read{From: g.next, Count: g.settings.read()}, true
	case g.replaying && g.retrying.len() < maxReplayed:
		count := int64(g.settings.parkedRead())
		if count <= 0 {
			count = defaultRead
		}
		return Read{Parked: true, From: g.replayNext, Count: int(min(count, g.replayTo-g.replayNext))}, true
	}
	return Read{}, false
}

// read asks for a page if there is room for one.
func (g *Group) read() {
	room := g.settings.buffer() - g.retrying.len() - g.buffer.len()
	if !g.live && room > g.settings.batch() {
		g.reading = true
	}
}

// Page adds the events of a page that the group wanted. next is the number after them, and end says that it is the last
// page.
func (g *Group) Page(events []Event, next int64, end bool) {
	g.reading = false
	for i := range events {
		g.known(events[i].Number())
		g.addRead(&events[i])
	}
	switch {
	case next == g.next: // without progress, it is the last page too
		end = true
	case next > g.next, !end: // after the largest number, the next one is lower
		g.next = next
	}
	if end && !g.live {
		g.catchUp(g.next)
	}
	g.read()
	g.push()
}

// addRead adds an event of a page, unless Live has added it before.
func (g *Group) addRead(e *Event) {
	switch {
	case g.live:
	case g.aside.n > 0 && e.Number() >= g.aside.at(0).Number():
		g.catchUp(e.Number())
	default:
		g.buffer.add(item{Event: *e})
	}
}

// catchUp makes the group live. It adds the live events that were kept aside, from a number on.
func (g *Group) catchUp(from int64) {
	for ; g.aside.n > 0; g.aside.drop() {
		if e := g.aside.at(0); e.Number() >= from {
			g.buffer.add(item{Event: *e})
		}
	}
	g.live = true
}

// Live adds an event that was just committed.
func (g *Group) Live(e Event) {
	if e.Number() < g.settings.StartFrom {
		return
	}
	g.known(e.Number())
	if g.live {
		if g.buffer.len() < g.settings.buffer() {
			g.buffer.add(item{Event: e})
		} else {
			g.live, g.next = false, e.Number()
		}
	}
	g.aside.add(e)
	g.push()
}

func (g *Group) known(number int64) { g.lastKnown = max(g.lastKnown, number) }

// Full reports whether the group has as many consumers as it may have.
func (g *Group) Full() bool {
	limit := int(g.settings.MaxConsumers)
	return len(g.consumers) >= maxConsumers || (limit != 0 && len(g.consumers) >= limit)
}

// Connect adds a consumer. It returns false if there is one with the same id.
func (g *Group) Connect(c *Consumer) bool {
	if g.consumer(c.ID) != nil {
		return false
	}
	if g.settings.Statistics {
		c.latencies = new(latencies)
	}
	g.consumers = append(g.consumers, c)
	g.free += c.Window
	g.strategy.add(c)
	g.push()
	return true
}

func (g *Group) consumer(id ID) *Consumer {
	for _, c := range g.consumers {
		if c.ID == id {
			return c
		}
	}
	return nil
}

// Unsubscribe removes a consumer that has asked for it. Other consumers get its messages.
func (g *Group) Unsubscribe(c *Consumer) { g.remove([]*Consumer{c}, true) }

// Disconnect removes consumers whose connection is lost. Other consumers get their messages.
func (g *Group) Disconnect(gone ...*Consumer) { g.remove(gone, false) }

func (g *Group) remove(gone []*Consumer, unsubscribed bool) {
	var lost []*Message
	for _, c := range gone {
		i := slices.Index(g.consumers, c)
		if i < 0 {
			continue
		}
		g.consumers = slices.Delete(g.consumers, i, i+1)
		g.strategy.remove(c)
		for _, m := range g.table.byID {
			for ; m != nil; m = m.sameID {
				if m.consumer == c {
					lost = append(lost, m)
				}
			}
		}
		g.free -= c.free()
		c.Receiver.Drop()
	}
	slices.SortStableFunc(lost, func(a, b *Message) int {
		return cmp.Or(cmp.Compare(a.Number(), b.Number()), cmp.Compare(b2i(a.Replayed), b2i(b.Replayed)), a.sent.Compare(b.sent))
	})
	for _, m := range lost {
		rules := g.rulesFor(m.consumer)
		m.consumer.slotsInUse--
		m.consumer = nil
		if m.parking {
			continue
		}
		switch {
		case !rules.KeepCounts:
			g.retry(m, 1) // version 4.1 forgets the number of retries
		case unsubscribed:
			g.retry(m, m.Retries+1) // even if it was the last one
		default:
			g.retryOrPark(m)
		}
	}
	g.push()
}

func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}

// Close drops all consumers, because the group was deleted or replaced. The group must not be used any more.
func (g *Group) Close() {
	for _, c := range g.consumers {
		c.Receiver.Drop()
	}
	g.consumers, g.free = nil, 0
	g.reading, g.replaying, g.live, g.closed = false, false, true, true
}

// Ack finishes messages of a consumer. Unknown ids are ignored.
func (g *Group) Ack(of ID, ids []uuid.UUID) {
	for _, id := range ids {
		if m := g.table.find(id, of); m != nil {
			g.finish(m, of)
		}
	}
	g.afterAck()
}

// Nak does with messages of a consumer what action says.
func (g *Group) Nak(of ID, ids []uuid.UUID, action Action, text string) {
	for _, id := range ids {
		m := g.table.find(id, of)
		switch {
		case m == nil:
		case !m.outstanding || action == Skip || action == Stop:
			g.finish(m, of)
		case action == Park:
			g.park(m, "Client explicitly NAK'ed message.\n"+text)
			g.releaseTo(m, of)
		default:
			g.retryOrPark(m)
			g.releaseTo(m, of)
		}
	}
	g.afterAck()
}

// afterAck is called after each ack and nak.
func (g *Group) afterAck() {
	g.checkpointIfDue(false)
	g.read()
	g.push()
}

// finish removes a message. Its slot becomes free if it belongs to this consumer.
func (g *Group) finish(m *Message, of ID) {
	g.releaseTo(m, of)
	g.table.endOutstanding(m)
	g.table.forget(m)
}

// releaseTo frees the slot of a message if it belongs to this consumer, or if the rules allow it for any consumer.
func (g *Group) releaseTo(m *Message, of ID) {
	if m.consumer != nil && (m.consumer.ID == of || g.rulesFor(m.consumer).FreeSlots) {
		g.release(m)
	}
}

// release frees the slot of a message.
func (g *Group) release(m *Message) {
	c := m.consumer
	if c == nil {
		return
	}
	if c.latencies != nil {
		c.latencies.add(g.now().Sub(m.sent))
	}
	m.consumer = nil
	c.slotsInUse--
	g.free++
	g.strategy.freed(c, &m.Event)
}

// retryOrPark sends an outstanding message again, or parks it after the last retry.
func (g *Group) retryOrPark(m *Message) {
	if m.Retries >= int(g.settings.MaxRetries) {
		g.park(m, fmt.Sprintf("Reached retry count of %d", g.settings.MaxRetries))
		return
	}
	g.release(m)
	g.retry(m, m.Retries+1)
}

// retry sends a message again when a consumer has room.
func (g *Group) retry(m *Message, retries int) {
	g.table.endOutstanding(m)
	g.table.removeID(m)
	g.table.track(m)
	g.insertRetry(item{Event: m.Event, again: m, retries: retries})
}

func (g *Group) insertRetry(it item) {
	if g.Rules.ReplaysLast {
		g.retrying.insertBehind(it)
	} else {
		g.retrying.insert(it)
	}
}

// park writes a message to the parked stream. It keeps its slot until then, unless it is freed by an ack or nak.
func (g *Group) park(m *Message, reason string) {
	m.reason, m.parking = reason, true
	g.table.endOutstanding(m)
	g.out.Park(m)
}

// Parked says whether a message was written to the parked stream.
func (g *Group) Parked(m *Message, written bool) {
	if m.failures++; !written && m.failures < parkAttempts {
		g.out.Park(m)
		return
	}
	m.parking = false
	g.release(m)
	g.table.forget(m)
	g.checkpointIfDue(false)
	g.push()
}

// Tick has to be called once a second.
func (g *Group) Tick() {
	now := g.now()
	for m := g.table.expiring.First(); m != nil && !m.expires.After(now); m = g.table.expiring.First() {
		g.retryOrPark(m)
	}
	g.push()
	g.checkpointIfDue(true)
	if g.table.size == 0 && g.retrying.len() == 0 && g.buffer.len() == 0 {
		g.read() // no ack will come to trigger a read; a real server waits for ever here
	}
}

// push sends messages to consumers with free slots.
func (g *Group) push() {
	_ = g.retrying.offer(g.send) && g.buffer.offer(g.send)
}

func (g *Group) send(it *item) outcome {
	if g.free <= 0 || g.table.size >= MaxInFlight {
		return noRoom
	}
	g.place(&it.Event)
	c := g.strategy.choose(&it.Event)
	if c == nil {
		return skipped
	}
	m := g.start(it, c)
	c.slotsInUse++
	c.total++
	g.free--
	c.Receiver.Deliver(&m.Event, m.Retries)
	return sent
}

// start makes an item an outstanding message, in a slot of a consumer or, for nil, without a slot.
func (g *Group) start(it *item, c *Consumer) *Message {
	m := it.again
	if m == nil {
		m = &Message{Event: it.Event}
	}
	m.Retries, m.consumer = it.retries, c
	timeout := milliseconds(g.settings.MessageTimeout)
	if timeout == 0 && g.rulesFor(c).ZeroTimeout {
		timeout = 1 // the shortest time
	}
	g.table.add(m, timeout, g.now())
	g.total++
	if !m.Replayed {
		g.lastSent = max(g.lastSent, m.Number())
	}
	return m
}

// Take returns up to n messages for a caller that is not a consumer. They use no slots. There are fewer if they have
// more than bytes together, but at least one if any is waiting.
func (g *Group) Take(n, bytes int) (taken []Taken) {
	take := func(it *item) outcome {
		if len(taken) == n || g.table.size >= MaxInFlight {
			return noRoom
		}
		if bytes -= it.size(); bytes < 0 && len(taken) > 0 {
			return noRoom
		}
		m := g.start(it, nil)
		taken = append(taken, Taken{m.Event, m.Retries})
		return sent
	}
	_ = g.retrying.offer(take) && g.buffer.offer(take)
	return taken
}

// Replay sends the parked messages before a number again.
func (g *Group) Replay(before int64) {
	if g.replaying || before <= 0 {
		return
	}
	g.replaying, g.replayNext, g.replayTo = true, 0, before
}

// ParkedPage adds the events of a page of the parked stream that the group wanted.
func (g *Group) ParkedPage(events []Event, next int64, end bool) {
	if !g.replaying {
		return
	}
	for i := range events {
		if events[i].Number() >= g.replayTo {
			break
		}
		g.insertRetry(item{Event: events[i]})
	}
	g.push()
	if !end && next > g.replayNext && next < g.replayTo {
		g.replayNext = next
		return
	}
	g.replaying = false
	done := g.replayTo
	if next >= 0 {
		done = min(done, next)
	}
	g.out.Replayed(done)
}

// checkpointIfDue writes a checkpoint if it is due.
func (g *Group) checkpointIfDue(tick bool) {
	number, at := g.finishedUpTo()
	if number == -1 || g.writing || g.closed {
		return
	}
	s, now := &g.settings, g.now()
	ahead := number - g.checkpoint
	// CheckpointAfter 0 means never by time. The first checkpoint does not wait for it.
	due := s.CheckpointAfter != 0 && (g.checkpointAt.IsZero() || now.Sub(g.checkpointAt) >= milliseconds(s.CheckpointAfter))
	most := ahead >= int64(s.CheckpointMax)
	byTime := due && tick && ahead >= int64(s.CheckpointMin)
	if ahead <= 0 || (!most && !byTime) {
		return
	}
	g.checkpointAt, g.checkpoint, g.writing = now, number, true
	if g.log != nil {
		g.log.checkpoint = at
	}
	g.out.Checkpoint(number, at)
}

// finishedUpTo returns the highest number up to which all messages are finished, -1 if there is none. Only a group on
// $all knows its position.
func (g *Group) finishedUpTo() (int64, store.Position) {
	if g.log != nil {
		return g.finishedInLog()
	}
	lowest := int64(math.MaxInt64)
	found := false
	see := func(number int64) { lowest, found = min(lowest, number), true }
	if len(g.table.lowest) > 0 {
		see(g.table.number(1))
	}
	if g.buffer.len() > 0 && g.buffer.at(0).Number() <= g.lastSent { // its consumer had no room, and later events were sent
		see(g.buffer.at(0).Number())
	}
	if !found {
		return g.lastSent, NoPosition
	}
	return lowest - 1, NoPosition
}

// CheckpointWritten says that the last checkpoint was written or has failed.
func (g *Group) CheckpointWritten() { g.writing = false }
