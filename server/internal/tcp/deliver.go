package tcp

import (
	"cmp"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

const (
	// deliverLimit is how many bytes of events one write to the socket carries, beside the replies.
	deliverLimit = 256 << 10
	// deliverTurn is how many of these one subscription may use before it is the turn of the others.
	deliverTurn = 64 << 10
)

// markDirty puts a subscription into the queue of those that may have events to deliver. The caller has the lock.
func (o *output) markDirty(sub *subscription) bool {
	if !sub.live || sub.dirty || sub.unsubscribed {
		return false
	}
	sub.dirty = true
	o.dirty.push(sub)
	return true
}

// dirtyQueue has the subscriptions that may have events to deliver, in the order of their turns.
type dirtyQueue struct {
	first, last *subscription // linked by nextDirty
	length      int
}

func (q *dirtyQueue) push(sub *subscription) {
	if q.length++; q.length == 1 {
		q.first = sub
	} else {
		q.last.nextDirty = sub
	}
	q.last = sub
}

// pop removes the first subscription. The queue must not be empty.
func (q *dirtyQueue) pop() *subscription {
	sub := q.first
	q.first, sub.nextDirty = sub.nextDirty, nil
	if q.length--; q.length == 0 {
		q.last = nil
	}
	return sub
}

// deliverAll appends the events of the first subscriptions in the queue, as far as one write carries them. It does not
// look at the others, so that a write costs the same for any number of subscriptions. A subscription with more events
// goes to the end of the queue.
func (c *session) deliverAll(b *batch, view func() core.View) error {
	for i := 0; i < b.dirty && len(b.events) < deliverLimit; i++ {
		sub := c.out.takeDirty()
		if sub == nil {
			continue
		}
		// The view must be taken after takeDirty. A commit before that has not marked the subscription again.
		more, err := c.deliver(sub, view(), b)
		if err != nil {
			return err
		}
		if more {
			c.markAgain(sub)
		}
		if sub.filter.TurnIsOver() { // replies and heartbeats wait
			break
		}
	}
	return nil
}

// takeDirty removes the first subscription from the queue and returns it, or nil if the client has unsubscribed.
func (o *output) takeDirty() *subscription {
	o.mu.Lock()
	defer o.mu.Unlock()
	sub := o.dirty.pop()
	if sub.dirty = false; sub.unsubscribed {
		return nil
	}
	return sub
}

// markAgain marks a subscription again. The write loop checks the queue before it waits.
func (c *session) markAgain(sub *subscription) {
	c.out.mu.Lock()
	c.out.markDirty(sub)
	c.out.mu.Unlock()
}

// deliver appends the next events of a subscription to b, and reports whether there are more.
func (c *session) deliver(sub *subscription, v core.View, b *batch) (more bool, err error) {
	if sub.consumer != nil {
		return c.deliverMessages(sub.consumer, b)
	}
	limit := min(deliverLimit, len(b.events)+deliverTurn)
	narrow := c.numbers32()
	var failed, filterErr error
	sub.filter.BeginTurn()
	yield := func(r *store.Record) bool {
		if len(b.events) >= limit || sub.filter.TurnIsOver() {
			more = true
			return false
		}
		if r.Kind != store.Event {
			return true
		}
		picked := sub.stream != "" || !c.server.dialect.HiddenFromAll(r.Stream)
		if picked {
			if picked, filterErr = sub.filter.Picks(r); filterErr != nil {
				return false
			}
		}
		if picked {
			var out core.Resolved
			if out, failed = v.EventForSubscription(r, sub.resolve, narrow); failed != nil {
				return false
			}
			b.events, failed = appendAppeared(b.events, sub.id, &out, r.Position())
		}
		sub.advance(r)
		if failed == nil {
			b.events, failed = sub.appendCheckpoint(b.events, r.Position())
		}
		return failed == nil
	}
	switch {
	case sub.stream == "":
		err = v.LendingStore().Log(sub.place, v.At, yield)
		if err == nil && !more {
			sub.place = store.Position{Commit: v.At + 1}
		}
	case sub.number != noNumber:
		err = v.LendingStore().Events(sub.stream, sub.number, messages.DeletedNumber, v.At, yield)
	}
	if filterErr != nil {
		b.events, failed = sub.appendFailure(b.events, filterErr)
	}
	return more, cmp.Or(err, failed)
}

// advance moves the cursor of the subscription past an event.
func (sub *subscription) advance(r *store.Record) {
	switch {
	case sub.stream == "":
		sub.place = r.Position().Next()
	case r.Number == store.DeletedNumber:
		sub.number = noNumber
	default:
		sub.number = r.Number + 1
	}
}

// appendAppeared appends the frame that delivers an event.
func appendAppeared(b []byte, id messages.ID, out *core.Resolved, at store.Position) ([]byte, error) {
	start := len(b)
	b = messages.AppendFrameStart(b, messages.StreamEventAppeared, id, nil)
	b = messages.AppendAppeared(b, out.Event, out.Link, at.Commit, at.Prepare)
	return messages.EndFrame(b, start)
}
