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

// consumer is the state of a group's subscription that outlives its calls. When a call ends, the node delivers the
// unacknowledged messages again. The client still has them, so the bridge drops one copy of each. Nodes take an ack by
// the event id, whichever call it comes on. The zero value is that of a subscription without a group.
type consumer struct {
	mu     sync.Mutex // guards the fields below
	acks   *queue     // the requests of the present call; nil between two calls
	limit  int        // of held
	held   map[uuid.UUID]delivery
	copies map[uuid.UUID]delivery // held when the last call ended
}

// delivery is a message that the client has got and not answered.
type delivery struct {
	number, prepare int64 // different events can have the same id
	at              time.Time
}

// maxHoldTime is how long the bridge assumes that the client works on a message. The client may never answer it.
const maxHoldTime = time.Hour

// join makes a call the present one.
func (c *consumer) join(acks *queue, window int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.acks, c.limit = acks, 2*int(min(window, 1<<20))+16; c.held == nil {
		c.held = make(map[uuid.UUID]delivery)
	}
}

// leave ends the present call, if there is one, and returns its requests.
func (c *consumer) leave() (acks *queue) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if acks, c.acks = c.acks, nil; acks != nil {
		c.copies = maps.Clone(c.held)
	}
	return acks
}

// requests returns the queue of the present call, or nil.
func (c *consumer) requests() *queue {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.acks
}

// deliver reports whether the client gets a message.
func (c *consumer) deliver(e *rpc.Record) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.acks == nil { // the call is about to end, and the next one gets the message again
		return false
	}
	if first, ok := c.copies[e.ID]; ok && first.number == e.Number && first.prepare == e.Prepare {
		delete(c.copies, e.ID)
		if _, held := c.held[e.ID]; !held { // the ack came while the node was not waiting for it
			c.ack(e.ID)
		}
		return false
	}
	if len(c.held) >= c.limit { // the client leaves messages to their timeout
		clear(c.held)
		clear(c.copies)
	}
	c.held[e.ID] = delivery{e.Number, e.Prepare, time.Now()}
	return true
}

// ack is called with mu held, and with a present call.
func (c *consumer) ack(ids ...uuid.UUID) {
	c.acks.add(func(out []byte) []byte { return appendAck(out, ids) })
	c.acks.announce()
}

// answer notes that the client has answered messages, and returns the queue for the answer, or nil. After a nack the
// client must get the next copy.
func (c *consumer) answer(ids []uuid.UUID, isNack bool) *queue {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range ids {
		if delete(c.held, id); isNack {
			delete(c.copies, id)
		}
	}
	return c.acks
}

// keepAlive reports whether the client works on a message. The call is then silent for a good reason, and a new one
// would cost the message a retry. So keepAlive sends an ack without ids, which restarts the idle timers of some proxies.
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
	// finishTime is how long a busy consumer waits for a moment without messages before it leaves its connection.
	finishTime = 30 * time.Second
	finishStep = 250 * time.Millisecond
)

// finish waits for a good moment to end the present call, and lets the node read its acks. It waits at least for the
// messages that the client has now, so a message meets at most one such end.
func (c *consumer) finish(ctx context.Context) error {
	var keptAlive time.Time
	for begun := time.Now(); c.holdsFrom(begun) || time.Since(begun) < finishTime && c.holdsFrom(time.Now()); {
		if time.Since(keptAlive) >= silenceTime/2 && c.keepAlive() {
			keptAlive = time.Now()
		}
		if err := pause.For(ctx, finishStep); err != nil {
			return err
		}
	}
	return waitForAcks(ctx, c.leave())
}

// holdsFrom reports whether the client works on a message that it has got at this time or earlier.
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
