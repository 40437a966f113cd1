package bridge

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
)

// consumer tracks the unacknowledged messages that the client has from a persistent subscription (a group). When the
// gRPC call stops for any reason, the node redelivers these messages. The client still has them, so the bridge drops
// one copy of each. Nodes match an ack by event ID, so an ack also works on the next call. Other kinds of subscription
// leave this struct at its zero value.
type consumer struct {
	mu    sync.Mutex             // guards the fields below
	acks  *queue                 // sends acks on the current gRPC call; nil while we reconnect
	limit int                    // the maximum number of entries in held
	held  map[uuid.UUID]delivery // the messages that the client has received but not acked or nacked
	// copies is a snapshot of held from when the last gRPC call stopped. The node sends these messages again on the
	// next call. The client has already received them, so we drop the first redelivery of each.
	copies map[uuid.UUID]delivery
}

// delivery identifies a message that the client has received and has not yet acked or nacked.
type delivery struct {
	number, prepare int64 // event number and log position, because an event ID need not be unique
	at              time.Time
}

// maxHoldTime is how long we treat an unacknowledged message as in progress. The client may never ack or nack it.
const maxHoldTime = time.Hour

// join attaches the consumer to a new call, with that call's request queue. window is how many messages the node may
// have in flight.
func (c *consumer) join(acks *queue, window int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acks = acks
	c.limit = 2*int(min(window, 1<<20)) + 16
	if c.held == nil {
		c.held = make(map[uuid.UUID]delivery)
	}
}

// leave detaches the consumer from its current call, and returns that call's request queue, or nil if there is no call.
// The messages that the client holds are then expected to be redelivered.
func (c *consumer) leave() (acks *queue) {
	c.mu.Lock()
	defer c.mu.Unlock()
	acks = c.acks
	c.acks = nil
	if acks != nil {
		c.copies = maps.Clone(c.held)
	}
	return acks
}

// requests returns the queue for sending acks and nacks to the node, or nil while no gRPC call is open.
func (c *consumer) requests() *queue {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.acks
}

// deliver reports whether to pass a message from the node to the client, and if so records it as unacknowledged. It
// drops a duplicate that the node sent only because we replaced the gRPC call.
func (c *consumer) deliver(e *rpc.Record) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.acks == nil { // we are closing this gRPC call, and the node will redeliver the message on the next one
		return false
	}

	if first, ok := c.copies[e.ID]; ok && first.number == e.Number && first.prepare == e.Prepare {
		delete(c.copies, e.ID)
		if _, held := c.held[e.ID]; !held { // the client has acked it, but the node missed that, so ack again
			c.ack(e.ID)
		}
		return false
	}

	if len(c.held) >= c.limit { // the client lets messages time out without an ack, so stop tracking them
		clear(c.held)
		clear(c.copies)
	}
	c.held[e.ID] = delivery{e.Number, e.Prepare, time.Now()}
	return true
}

// ack queues an ack on the current call, which must exist. The caller must hold mu.
func (c *consumer) ack(ids ...uuid.UUID) {
	c.acks.add(func(out []byte) []byte { return appendAck(out, ids) })
	c.acks.announce()
}

// answer records that the client has acked or nacked messages. It returns the queue for forwarding the ack or nack to
// the node, or nil while no gRPC call is open. The client expects a nacked message again, so we do not drop its next
// redelivery as a duplicate.
func (c *consumer) answer(ids []uuid.UUID, isNack bool) *queue {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, id := range ids {
		delete(c.held, id)
		if isNack {
			delete(c.copies, id)
		}
	}
	return c.acks
}

// keepAlive reports whether the client is still processing a message, and if so sends an empty ack to restart the idle
// timers of some proxies. After a true result, the caller should not replace the gRPC call for being silent: silence is
// normal while the client is busy, and on a new call the node would redeliver the message, using up one of its retries.
func (c *consumer) keepAlive() bool {
	busy := c.holdsFrom(time.Now())

	c.mu.Lock()
	defer c.mu.Unlock()
	if busy && c.acks != nil {
		c.ack()
	}
	return busy
}

const (
	// finishTime is how long we wait for the client to have no unacknowledged messages before we move its persistent
	// subscription to another connection anyway.
	finishTime = 30 * time.Second
	finishStep = 250 * time.Millisecond
)

// finish waits for a good moment to replace the current gRPC call, because the node redelivers every message that is
// unacknowledged at that moment. It waits until the client has acked or nacked all messages, and then gives the node
// time to read the acks.
//
// A busy client may always have unacknowledged messages. So after finishTime, we wait only for those it already had
// when finish began. A newer message may then be redelivered, but the next replacement of the call will wait for it.
func (c *consumer) finish(ctx context.Context) error {
	var keptAlive time.Time
	startedAt := time.Now()
	isWorthWaiting := func() bool { return time.Since(startedAt) < finishTime && c.holdsFrom(time.Now()) }
	for c.holdsFrom(startedAt) || isWorthWaiting() {
		if time.Since(keptAlive) >= silenceTime/2 && c.keepAlive() {
			keptAlive = time.Now()
		}
		if err := pause.For(ctx, finishStep); err != nil {
			return err
		}
	}

	return waitForAcks(ctx, c.leave())
}

// holdsFrom reports whether the client is still working on a message that it received at t or earlier.
func (c *consumer) holdsFrom(t time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range c.held {
		if !d.at.After(t) && time.Since(d.at) < maxHoldTime {
			return true
		}
	}
	return false
}
