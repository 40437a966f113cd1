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

// ID identifies a consumer by the correlation ID of its subscription.
type ID [16]byte

// Outputs performs the writes that a group asks for. Its methods must not call back into the group.
type Outputs interface {
	// Park writes a message to the parked stream. The result must be reported to Group.Parked.
	Park(m *Message)
	// Checkpoint stores the group's progress: the position for a group on $all, and the number for any other group. The
	// group starts no further checkpoint until Group.CheckpointWritten is called.
	Checkpoint(number int64, at store.Position)
	// Replayed truncates the parked stream before the given number, because those messages have been replayed.
	Replayed(before int64)
}

// Receiver passes messages on to a consumer. Its methods must not call back into the group.
type Receiver interface {
	Deliver(e *Event, retries int)
	// Drop is called when the consumer has been removed from the group.
	Drop()
}

// Consumer is a connection to a group.
type Consumer struct {
	ID       ID
	User     string // "" for an anonymous user
	From     string // the client's address
	Name     string // the name that the client has given its connection
	GRPC     bool   // the client uses gRPC, so the newest Rules apply to its messages in every dialect
	Window   int    // the number of slots: how many unacknowledged messages the consumer may have
	Receiver Receiver

	slotsInUse int
	total      int64
	lastTotal  int64
	latencies  *latencies // nil unless the group collects extra statistics
	buckets    int        // how many hash buckets the Pinned strategy has assigned to this consumer
}

func (c *Consumer) free() int { return c.Window - c.slotsInUse }

// Action is what a consumer wants done with the messages that it nacks.
type Action int32

// The actions of a nack. Stop is treated as Skip, and Unknown as Retry.
const (
	Unknown Action = iota
	Park
	Retry
	Skip
	Stop
)

// Read describes a page of events that a group asks its owner to read.
type Read struct {
	Parked bool // read the parked stream, and resolve its links
	From   int64
	Count  int // if not positive, the owner must answer with an empty last page
}

// parkAttempts is how many times the group tries to write a message to the parked stream before discarding it.
const parkAttempts = 6

// Rules enables behavior that newer versions of EventStoreDB introduced.
type Rules struct {
	// FreeSlots lets an ack or nack free a message's slot even if it comes from a different consumer. Since 5.0.
	FreeSlots bool
	// ZeroTimeout makes a message timeout of 0 expire at the next one-second tick instead of never. Since 20.6.
	ZeroTimeout bool
	// KeepCounts preserves the retry counts of a disconnected consumer's messages, so they may be parked. Since 20.6.
	KeepCounts bool
	// ReplaysLast adds replayed messages to the end of the retry queue, in the order in which they were parked, instead
	// of sorting them by event number. Since 21.10.
	ReplaysLast bool
}

// newestRules is the behavior of recent EventStoreDB versions. Groups on $all always use it, as old versions lack them.
var newestRules = Rules{FreeSlots: true, ZeroTimeout: true, KeepCounts: true, ReplaysLast: true}

// rulesFor returns the version-dependent rules that apply to messages delivered to c. c may be nil.
func (g *Group) rulesFor(c *Consumer) Rules {
	if c != nil && c.GRPC {
		return newestRules
	}
	return g.Rules
}

// Group is the state machine of a persistent subscription group. It is not safe for concurrent use.
type Group struct {
	Rules Rules // set before the group is used

	settings Settings
	out      Outputs
	now      func() time.Time
	strategy strategy
	log      *logState // positions in $all; nil for a group on an ordinary stream
	closed   bool

	consumers []*Consumer // in the order in which they connected
	free      int         // the total number of free slots across all consumers

	live       bool
	reading    bool  // the group has asked for a page of stored events, and is waiting for it
	next       int64 // the next event number to read; on $all, the number that the group gives its next event
	retrying   queue
	buffer     queue
	liveBuffer eventRing // the newest live events, used to switch from history to live without a gap
	table      table

	replaying            bool
	replayNext, replayTo int64

	lastSent         int64 // the highest event number delivered so far, or -1
	checkpoint       int64 // the last checkpoint that this group submitted for writing, or -1
	checkpointAt     time.Time
	writing          bool // a checkpoint is being written
	lastKnown        int64
	total, lastTotal int64
	lastStats        time.Time
}

// New returns a group that resumes after checkpoint. If checkpoint is nil, it starts at settings.StartFrom.
func New(settings Settings, checkpoint *int64, out Outputs, now func() time.Time) *Group {
	g := &Group{
		settings:   settings,
		out:        out,
		now:        now,
		strategy:   newStrategy(settings.Strategy),
		next:       max(settings.StartFrom, 0),
		live:       settings.StartFrom < 0,
		liveBuffer: eventRing{limit: min(int(settings.LiveBuffer), maxBuffer)},
		lastSent:   -1,
		checkpoint: -1,
		lastKnown:  -1,
		lastStats:  now(),
	}

	if checkpoint != nil {
		g.live = *checkpoint == math.MaxInt64 // the stream was deleted, and has no more events
		g.next = *checkpoint + 1
	}

	g.requestPage()
	return g
}

// Settings returns the settings of the group.
func (g *Group) Settings() *Settings { return &g.settings }

// Wants returns the page that the group needs next, or false if it needs none. Before reading the page, the owner must
// pass all events committed so far to Live.
func (g *Group) Wants() (Read, bool) {
	switch {
	case g.reading:
		return Read{From: g.next, Count: g.settings.pageSize()}, true
	case g.replaying && g.retrying.len() < maxReplayed:
		count := int64(g.settings.parkedPageSize())
		if count <= 0 {
			count = defaultPageSize
		}
		return Read{Parked: true, From: g.replayNext, Count: int(min(count, g.replayTo-g.replayNext))}, true
	}
	return Read{}, false
}

// requestPage asks for the next page of history if the group is behind and the buffer has space for more than a batch.
func (g *Group) requestPage() {
	capacity := g.settings.buffer() - g.retrying.len() - g.buffer.len()
	if !g.live && capacity > g.settings.batch() {
		g.reading = true
	}
}

// Page hands the group the page that it asked for. next is the event number at which the following page starts, and end
// reports whether this page reached the end of the stream.
func (g *Group) Page(events []Event, next int64, end bool) {
	g.reading = false
	for i := range events {
		g.updateLastKnown(events[i].Number())
		g.addRead(&events[i])
	}

	switch {
	case next == g.next: // the read did not advance, so treat this as the end of the stream
		end = true
	// Don't move backward at the end of the stream, where next may have overflowed past the largest event number.
	case next > g.next, !end:
		g.next = next
	}
	if end && !g.live {
		g.catchUp(g.next)
	}

	g.requestPage()
	g.push()
}

// addRead buffers an event from a page of history. Once the page reaches events that have already arrived live, the
// group switches to those live events and ignores the rest of the page, to avoid duplicates.
func (g *Group) addRead(e *Event) {
	switch {
	case g.live:
	case g.liveBuffer.n > 0 && e.Number() >= g.liveBuffer.at(0).Number():
		g.catchUp(e.Number())
	default:
		g.buffer.add(item{Event: *e})
	}
}

// catchUp switches the group from reading history to following live events. Live events that arrived in the meantime
// are queued for delivery, starting at the event number from.
func (g *Group) catchUp(from int64) {
	for ; g.liveBuffer.n > 0; g.liveBuffer.drop() {
		if e := g.liveBuffer.at(0); e.Number() >= from {
			g.buffer.add(item{Event: *e})
		}
	}
	g.live = true
}

// Live hands the group an event that was just committed.
func (g *Group) Live(e Event) {
	if e.Number() < g.settings.StartFrom {
		return
	}

	g.updateLastKnown(e.Number())
	if g.live {
		if g.buffer.len() < g.settings.buffer() {
			g.buffer.add(item{Event: e})
		} else {
			g.live = false // the buffer is full, so read this event from history later
			g.next = e.Number()
		}
	}

	g.liveBuffer.add(e)
	g.push()
}

func (g *Group) updateLastKnown(number int64) { g.lastKnown = max(g.lastKnown, number) }

// Full reports whether the group has reached its limit of consumers.
func (g *Group) Full() bool {
	limit := int(g.settings.MaxConsumers)
	return len(g.consumers) >= maxConsumers || (limit != 0 && len(g.consumers) >= limit)
}

// Connect adds a consumer. It returns false if a consumer with the same ID is already connected.
func (g *Group) Connect(c *Consumer) bool {
	if slices.ContainsFunc(g.consumers, func(other *Consumer) bool { return other.ID == c.ID }) {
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

// Unsubscribe removes a consumer at its own request. Its messages are redelivered to other consumers.
func (g *Group) Unsubscribe(c *Consumer) { g.remove([]*Consumer{c}, true) }

// Disconnect removes consumers that have lost their connection. Their messages are retried or parked.
func (g *Group) Disconnect(consumers ...*Consumer) { g.remove(consumers, false) }

func (g *Group) remove(consumers []*Consumer, unsubscribed bool) {
	var lost []*Message
	for _, c := range consumers {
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
			g.retry(m, 1) // older versions, such as 4.1, reset the retry count here, so we do too
		case unsubscribed:
			g.retry(m, m.Retries+1) // unsubscribing never parks a message, even at the retry limit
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

	g.consumers = nil
	g.free = 0
	g.reading = false
	g.replaying = false
	g.live = true
	g.closed = true
}

// Ack finishes the messages that a consumer has acknowledged. Unknown IDs are ignored.
func (g *Group) Ack(consumerID ID, ids []uuid.UUID) {
	for _, id := range ids {
		if m := g.table.find(id, consumerID); m != nil {
			g.finish(m, consumerID)
		}
	}
	g.afterAck()
}

// Nak retries, parks or skips the messages that a consumer has rejected, depending on action.
func (g *Group) Nak(consumerID ID, ids []uuid.UUID, action Action, text string) {
	for _, id := range ids {
		m := g.table.find(id, consumerID)
		switch {
		case m == nil:
		case !m.outstanding || action == Skip || action == Stop:
			g.finish(m, consumerID)
		case action == Park:
			g.park(m, "Client explicitly NAK'ed message.\n"+text)
			g.releaseTo(m, consumerID)
		default:
			g.retryOrPark(m)
			g.releaseTo(m, consumerID)
		}
	}
	g.afterAck()
}

// afterAck lets the group advance after an ack or nack: it writes a checkpoint if one is due, requests more events, and
// fills the free slots.
func (g *Group) afterAck() {
	g.checkpointIfDue(false)
	g.requestPage()
	g.push()
}

// finish marks m as done, because a consumer has acked or skipped it.
func (g *Group) finish(m *Message, consumerID ID) {
	g.releaseTo(m, consumerID)
	g.table.endOutstanding(m)
	g.table.forget(m)
}

// releaseTo handles an ack or nack from consumerID: m stops counting toward its consumer's limit of unacked messages.
// When we emulate EventStoreDB before 5.0, this works only if consumerID is the consumer that received m.
func (g *Group) releaseTo(m *Message, consumerID ID) {
	if m.consumer != nil && (m.consumer.ID == consumerID || g.rulesFor(m.consumer).FreeSlots) {
		g.release(m)
	}
}

// release frees the consumer slot that m occupies, if any, so that the consumer can receive another message.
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

// retryOrPark queues a failed message for redelivery, or parks it if it has reached the retry limit.
func (g *Group) retryOrPark(m *Message) {
	if m.Retries >= int(g.settings.MaxRetries) {
		g.park(m, fmt.Sprintf("Reached retry count of %d", g.settings.MaxRetries))
		return
	}
	g.release(m)
	g.retry(m, m.Retries+1)
}

// retry queues m for redelivery with the given retry count.
func (g *Group) retry(m *Message, retries int) {
	g.table.endOutstanding(m)
	g.table.removeID(m)
	g.table.track(m)
	g.insertRetry(item{Event: m.Event, message: m, retries: retries})
}

func (g *Group) insertRetry(it item) {
	if g.Rules.ReplaysLast {
		g.retrying.insertBehind(it)
	} else {
		g.retrying.insert(it)
	}
}

// park starts writing m to the parked stream. The message occupies its consumer's slot until the write completes,
// unless an ack or nack frees the slot earlier.
func (g *Group) park(m *Message, reason string) {
	m.reason = reason
	m.parking = true
	g.table.endOutstanding(m)
	g.out.Park(m)
}

// Parked reports the result of Outputs.Park. A failed write is retried, up to parkAttempts attempts in total.
func (g *Group) Parked(m *Message, written bool) {
	m.parkWrites++
	if !written && m.parkWrites < parkAttempts {
		g.out.Park(m)
		return
	}

	m.parking = false
	g.release(m)
	g.table.forget(m)

	g.checkpointIfDue(false)
	g.push()
}

// Tick handles message timeouts and timed checkpoints. The owner must call it once a second.
func (g *Group) Tick() {
	now := g.now()
	for m := g.table.expiring.First(); m != nil && !m.expires.After(now); m = g.table.expiring.First() {
		g.retryOrPark(m)
	}

	g.push()
	g.checkpointIfDue(true)

	// Read more events if the group has nothing left to deliver. Normally an ack triggers the next read, but with no
	// messages in flight, no ack will come. EventStoreDB stalls forever when that happens.
	if g.table.size == 0 && g.retrying.len() == 0 && g.buffer.len() == 0 {
		g.requestPage()
	}
}

// push delivers queued messages to the consumers that have free slots. Retries go first.
func (g *Group) push() {
	if g.closed { // a message that was being parked can free a slot of a consumer that Close has dropped
		return
	}
	if g.retrying.offer(g.send) {
		g.buffer.offer(g.send)
	}
}

// send tries to deliver a queued event to the consumer that the group's strategy chooses.
func (g *Group) send(it *item) outcome {
	if g.free <= 0 || g.table.size >= MaxInFlight {
		return noCapacity
	}

	g.assignOffset(&it.Event)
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

// start records that a queued event is being delivered and awaits an ack. Pass nil as c for an HTTP client.
func (g *Group) start(it *item, c *Consumer) *Message {
	m := it.message
	if m == nil {
		m = &Message{Event: it.Event}
	}
	m.Retries = it.retries
	m.consumer = c

	timeout := milliseconds(g.settings.MessageTimeout)
	if timeout == 0 && g.rulesFor(c).ZeroTimeout {
		timeout = 1 // one nanosecond, so the message expires at the next tick
	}
	g.table.add(m, timeout, g.now())

	g.total++
	if !m.Replayed {
		g.lastSent = max(g.lastSent, m.Number())
	}
	return m
}

// Take returns up to n messages for a client that polls over HTTP. The messages occupy no consumer's slots. Their total
// size is limited to bytes, except that the first message may be of any size.
func (g *Group) Take(n, bytes int) (taken []Taken) {
	take := func(it *item) outcome {
		if len(taken) == n || g.table.size >= MaxInFlight {
			return noCapacity
		}
		bytes -= it.size()
		if bytes < 0 && len(taken) > 0 {
			return noCapacity
		}

		m := g.start(it, nil)
		taken = append(taken, Taken{m.Event, m.Retries})
		return sent
	}

	if g.retrying.offer(take) {
		g.buffer.offer(take)
	}
	return taken
}

// Replay starts redelivering the parked messages numbered below before. It does nothing during another replay.
func (g *Group) Replay(before int64) {
	if g.replaying || before <= 0 {
		return
	}
	g.replaying = true
	g.replayNext = 0
	g.replayTo = before
}

// ParkedPage hands the group the page of the parked stream that it asked for.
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

// checkpointIfDue writes a checkpoint once it can advance by at least CheckpointMax events. On a clock tick,
// CheckpointMin events are enough, provided that the checkpoint interval has elapsed.
func (g *Group) checkpointIfDue(tick bool) {
	number, at := g.finishedUpTo()
	if number == -1 || g.writing || g.closed {
		return
	}

	s, now := &g.settings, g.now()
	ahead := number - g.checkpoint
	// An interval of 0 disables timed checkpoints. The first checkpoint does not wait for the interval to elapse.
	due := s.CheckpointAfter != 0 && (g.checkpointAt.IsZero() || now.Sub(g.checkpointAt) >= milliseconds(s.CheckpointAfter))
	byCount := ahead >= int64(s.CheckpointMax)
	byTime := due && tick && ahead >= int64(s.CheckpointMin)
	if ahead <= 0 || (!byCount && !byTime) {
		return
	}

	g.checkpointAt = now
	g.checkpoint = number
	g.writing = true
	if g.log != nil {
		g.log.checkpoint = at
	}
	g.out.Checkpoint(number, at)
}

// finishedUpTo returns how far the checkpoint may advance: the highest event number up to which all messages are
// finished, or -1. A group on $all also returns the matching log position.
func (g *Group) finishedUpTo() (int64, store.Position) {
	if g.log != nil {
		return g.finishedInLog()
	}

	lowest := int64(math.MaxInt64)
	found := false
	see := func(number int64) {
		lowest = min(lowest, number)
		found = true
	}
	if len(g.table.lowest) > 0 {
		see(g.table.number(1))
	}

	// An event stays in the buffer while its assigned consumer is busy, even though later events are delivered. The
	// checkpoint must not move past that event.
	if g.buffer.len() > 0 && g.buffer.at(0).Number() <= g.lastSent {
		see(g.buffer.at(0).Number())
	}

	if !found {
		return g.lastSent, NoPosition
	}
	return lowest - 1, NoPosition
}

// CheckpointWritten reports that the write started by Outputs.Checkpoint has completed, successfully or not.
func (g *Group) CheckpointWritten() { g.writing = false }
