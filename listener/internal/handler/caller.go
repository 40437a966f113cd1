package handler

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/causation"
	"github.com/goeventstore/eventstore/internal/app/eventcopy"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
)

// Caller calls a handler, and knows which of its calls are running. It is safe for concurrent use.
type Caller struct {
	Handler
	Calls

	mu     sync.Mutex
	events []eventinfo.Name // the events that the running calls are handling; zero at the indexes in free
	free   []int
	cloner eventcopy.Cloner
}

// NewCaller returns a caller of h.
func NewCaller(h Handler) *Caller { return &Caller{Handler: h} }

// Call calls the handler once: with all events if it takes batches, and otherwise with the first. It returns how many
// it has handled. tx is the open transaction, or nil. The error is that of Do.
//
// The handler gets copies, which it may change. Retries, the checkpoint, the records of failures and the other
// listeners of a fan-out need the originals.
func (c *Caller) Call(ctx context.Context, tx any, events []eventstore.ResolvedEvent) (handled int, _ error) {
	index := c.addEvent(eventinfo.Target(&events[0]))
	defer c.removeEvent(index)

	if !c.TakesBatches() {
		events = events[:1]
	}
	err := c.Do(func() error {
		if c.TakesBatches() {
			return c.many(ctx, tx, eventcopy.All(events))
		}
		return c.one(causation.HandlerContext(ctx, events[0]), tx, c.copyOf(events[0]))
	})
	if err != nil {
		return 0, err
	}
	return len(events), nil
}

// Do calls the handler or another callback that blocks the events, such as Config.OnInit. It turns a panic into an
// error, and passes an error through errkind.FromProgram.
func (c *Caller) Do(callback func() error) error {
	c.Begin()
	defer c.End()

	err := invoke.Handler(func() error {
		err := callback()
		// The error may have an Is method that panics for some targets, for example on a nil receiver. Do a trial call
		// here, where a panic is recovered as a failure of the callback. If it passes, the real call is safe.
		_ = errkind.FromProgram(err)
		return err
	})
	return errkind.FromProgram(err)
}

// sharedCopies is how many copies of events share their two allocations.
const sharedCopies = 16

func (c *Caller) copyOf(e eventstore.ResolvedEvent) eventstore.ResolvedEvent {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cloner.Clone(&e, sharedCopies-1)
	return e
}

func (c *Caller) addEvent(name eventinfo.Name) (index int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	last := len(c.free) - 1
	if last < 0 {
		c.events = append(c.events, name)
		return len(c.events) - 1
	}

	index = c.free[last]
	c.free = c.free[:last]
	c.events[index] = name
	return index
}

func (c *Caller) removeEvent(index int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.events[index] = eventinfo.Name{}
	c.free = append(c.free, index)
}

// AnyEvent returns the name of an event that is being handled right now, or "" if there is none.
func (c *Caller) AnyEvent() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range c.events {
		if name != (eventinfo.Name{}) {
			return name.String()
		}
	}
	return ""
}

// Calls counts the running and finished calls of a handler or a store, so that a watcher can detect one that hangs.
type Calls struct{ active, ended atomic.Int64 }

// Begin records the start of a call.
func (c *Calls) Begin() { c.active.Add(1) }

// End records the end of a call.
func (c *Calls) End() {
	c.active.Add(-1)
	c.ended.Add(1)
}

// Count returns how many calls have ended, and how many are running.
func (c *Calls) Count() (ended, active int64) { return c.ended.Load(), c.active.Load() }
