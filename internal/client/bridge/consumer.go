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

// consumer hides reconnects from the client of a persistent subscription. After a reconnect, the node resends all
// unacknowledged messages. The client already has them, so we drop the first redelivery of each. The client can still
// ack the originals, because the node matches acks by event ID. Other kinds of subscription leave this struct zero.
type consumer struct {
	mu    sync.Mutex             // guards the fields below
	acks  *queue                 // sends acks on the current gRPC call; nil while we reconnect
	limit int                    // the maximum number of entries in held
	held  map[uuid.UUID]delivery // the messages that the client has received but not acked or nacked
	// copies lists the messages that we expect the server to resend after a reconnect, so that we can drop them.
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
	c.limit = 2*int(min(window, 1<<20)) + 16 // twice the server's limit on unacked messages, for ample slack
	if c.held == nil {
		c.held = make(map[uuid.UUID]delivery)
	}
}

// leave prepares for a reconnect. It remembers which messages are unacknowledged, because the server will resend them
// and we must drop those duplicates. It returns the old gRPC call's queue of acks, or nil if no call was open.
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

// deliver reports whether to pass a message on to the client, and if so records it as unacknowledged. It returns false
// for a duplicate that was caused by our own reconnect. Other redeliveries, as after a timeout, are passed on.
func (c *consumer) deliver(e *rpc.Record) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.acks == nil { // we are closing this gRPC call, and the node will redeliver the message on the next one
		return false
	}

	if first, ok := c.copies[e.ID]; ok && first.number == e.Number && first.prepare == e.Prepare {
		delete(c.copies, e.ID)
		// If the client has already acked this message, the server must have missed that. Repeat the ack.
		if _, held := c.held[e.ID]; !held {
			c.ack(e.ID)
		}
		return false
	}

	// Forget all tracked messages when there are too many. Otherwise a client that never acks would make these maps
	// grow forever. The price is that we no longer filter out duplicates of the forgotten messages.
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

// answer records that the client has acked or nacked the given messages. It returns the queue for forwarding that to
// the server, or nil during a reconnect.
func (c *consumer) answer(ids []uuid.UUID, isNack bool) *queue {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range ids {
		delete(c.held, id)
		if isNack { // a nack may ask the server to resend the message, so don't drop that as a duplicate
			delete(c.copies, id)
		}
	}
	return c.acks
}

// keepAlive reports whether the client is still processing a message. If so, it sends an empty ack, which keeps some
// proxies from closing the gRPC call as idle.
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
	// finishTime is how long a planned reconnect waits for the client to ack messages that arrive during the wait.
	finishTime = 30 * time.Second
	finishStep = 250 * time.Millisecond
)

// finish waits for a good moment to move to another connection. The node redelivers unacknowledged messages after a
// reconnect, so we wait until the client has acked or nacked them. We then give the node time to read the acks.
func (c *consumer) finish(ctx context.Context) error {
	var keptAlive time.Time
	startedAt := time.Now()
	isWorthWaiting := func() bool { return time.Since(startedAt) < finishTime && c.holdsFrom(time.Now()) }
	// Wait until the client has acked or nacked every message that it had when we started. Newer messages get only
	// until finishTime. They keep arriving, so we might otherwise wait forever.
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

// holdsFrom reports whether the client is still working on any message that it received at or before t.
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
