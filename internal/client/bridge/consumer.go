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

// consumer hides reconnects from the client of a persistent subscription. Whenever the gRPC call stops, the node sends
// all unacknowledged messages again on the next call. The client already has them, so we track them and drop the first
// redelivery of each. Its acks still work on the new call, because nodes match them by event ID. Other kinds of
// subscription leave this struct zero.
type consumer struct {
	mu    sync.Mutex             // guards the fields below
	acks  *queue                 // sends acks on the current gRPC call; nil while we reconnect
	limit int                    // the maximum number of entries in held
	held  map[uuid.UUID]delivery // the messages that the client has received but not acked or nacked
	// copies lists the duplicates to expect: the messages that were unacknowledged when the last gRPC call stopped. The
	// node sends them again on the next call, and we drop the first redelivery of each.
	copies map[uuid.UUID]delivery
}

// delivery identifies a message that the client has received and has not yet acked or nacked.
type delivery struct {
	number, prepare int64 // event number and log position; they tell apart events that share an ID
	at              time.Time
}

// maxHoldTime is how long we treat an unacknowledged message as in progress. The client may never ack or nack it.
const maxHoldTime = time.Hour

// join switches to a new gRPC call, on which acks are sent through the given queue. window is how many unacknowledged
// messages the node may have outstanding.
func (c *consumer) join(acks *queue, window int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acks = acks
	c.limit = 2*int(min(window, 1<<20)) + 16
	if c.held == nil {
		c.held = make(map[uuid.UUID]delivery)
	}
}

// leave detaches the consumer from its gRPC call, and returns the queue that carried its acks, or nil if there is no
// call. It notes which messages are still unacknowledged, because the node will send those again.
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

// deliver reports whether to pass a message on to the client, and if so records it as unacknowledged. After a reconnect
// the node resends messages that the client already has. We drop each of those once; other repeats pass.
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

	// We are tracking far more unacknowledged messages than the node allows. So the client must be letting messages
	// time out instead of acking them. Forget them all, or the map would grow forever.
	if len(c.held) >= c.limit {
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

// answer records that the client has acked or nacked messages. It returns the queue for forwarding that to the node, or
// nil while no gRPC call is open. A nack may ask for the message again, so we stop filtering it as a duplicate.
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

// keepAlive reports whether the client is still processing a message. If so, it sends an empty ack, which keeps some
// proxies from closing the gRPC call as idle. Silence from the node is normal then, and no reason to reconnect.
// Reconnecting would have the message redelivered, which uses up one of its retries.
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
	// finishTime is how long a planned reconnect, as after an HTTP/2 GOAWAY, waits for a moment when no message is
	// unacknowledged.
	finishTime = 30 * time.Second
	finishStep = 250 * time.Millisecond
)

// finish prepares for a planned reconnect. The node redelivers whatever is unacknowledged when a gRPC call ends. So
// finish waits until the client has acked or nacked everything, and then gives the node time to read the acks.
//
// New messages keep arriving meanwhile, so a busy client may never be done. After finishTime, we stop waiting for these
// new messages and let the node redeliver them. The next planned reconnect does wait for them.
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
