package runner

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

const (
	maxHeldKeys   = 100
	maxHeldEvents = 10_000
)

var errFull = fmt.Errorf("the listener holds at most %d keys and %d events", maxHeldKeys, maxHeldEvents)

// holder sets aside the events of keys that fail; see listener.RetryThenHold. Its methods are safe for concurrent use.
type holder struct {
	*retrier
	keeper *states.Keeper
	set    atomic.Pointer[held.Set] // as the store has it, or gets it with the next save
	due    atomic.Pointer[time.Time]
	// storedRef is the reference that the store has, or nil while that is not certain. Each save replaces the pointer.
	storedRef atomic.Pointer[checkpoints.HeldRef]

	// busy has a value during each change of set, and guards the fields below. It is no mutex, because a change calls the handler,
	// and a wait for a mutex would stop the clock of testing/synctest.
	busy      chan struct{}
	writer    *held.Writer
	retrySize int             // how many events the next retry may handle
	untried   []string        // the keys that the current round of retries has not finished
	hasFailed map[string]bool // the keys whose error this run has recorded
	isProbed  bool            // the store keeps suffixes
}

// heldChange is a change of the held events and the checkpoint.
type heldChange struct {
	expected states.Expected
	to       history.Point
	released []eventstore.ResolvedEvent  // for the handler, which gets at least one of them
	set      func(handled int) *held.Set // the held events afterwards
}

func always(set *held.Set) func(int) *held.Set { return func(int) *held.Set { return set } }

// heldCommitter is a sink with transactions.
type heldCommitter interface {
	// commitHeld makes the whole change or none of it.
	commitHeld(ctx context.Context, c *heldChange) (result, error)
}

func (h *holder) lock()   { h.busy <- struct{}{} }
func (h *holder) unlock() { <-h.busy }

// ref returns the reference for the next state that is stored.
func (h *holder) ref() checkpoints.HeldRef { return h.set.Load().Ref() }

// load continues with the events that the stored state names. Their retry is due at once, because this may be the fixed release.
func (h *holder) load(ctx context.Context, stored checkpoints.HeldRef) error {
	h.lock()
	defer h.unlock()
	set, err := h.writer.Continue(ctx, stored)
	if err != nil {
		return err
	}
	h.retryIn(0)
	h.untried = nil
	h.retrySize = 1
	h.hasFailed = make(map[string]bool)
	h.storedRef.Store(&stored)
	h.publish(set)
	return nil
}

func (h *holder) publish(set *held.Set) {
	h.set.Store(set)
	h.tracker.SetHeld(set)
	if set.Len() == 0 {
		h.problems.Solved(problems.EventsHeld)
	}
}

// keyOf calls Config.Key, and returns a key that fits into a record. The error is a panic.
func (h *holder) keyOf(e *eventstore.ResolvedEvent) (key string, err error) {
	err = invoke.Handler(func() error {
		key = h.cfg.Key(*e)
		return nil
	})
	if err != nil {
		return "", fmt.Errorf("call Config.Key: %w", err)
	}
	return settings.StoredKey(key), nil
}

// holdLater holds the first events of a step if their keys are held. Otherwise it returns how many are free.
func (h *holder) holdLater(ctx context.Context, s *step) (_ result, free int, _ error) {
	h.lock()
	defer h.unlock()
	set := h.set.Load()
	room := min(held.MaxChanges, maxHeldEvents-set.Len())
	var changes []held.Event
	for i := range s.events {
		key, err := h.keyOf(&s.events[i])
		if err != nil && i == 0 {
			return result{}, 0, err
		}
		isFree := err == nil && !set.Has(key)
		if isFree && len(changes) == 0 {
			free++
			continue
		}
		if err != nil || isFree || free > 0 || len(changes) >= room {
			break
		}
		changes = append(changes, set.Known(held.NewEvent(&s.events[i], key)))
	}
	switch {
	case free > 0:
		return result{}, free, nil
	case len(changes) == 0:
		return result{}, 0, errFull
	}
	p, err := h.hold(ctx, s, changes)
	return p, 0, err
}

// holdFailed holds the first event of a step after its last attempt.
func (h *holder) holdFailed(ctx context.Context, s *step) (result, error) {
	h.lock()
	defer h.unlock()
	set := h.set.Load()
	if len(set.Keys()) >= maxHeldKeys || set.Len() >= maxHeldEvents {
		return result{}, errFull
	}
	key, err := h.keyOf(&s.events[0])
	if err == nil {
		err = h.probe(ctx)
	}
	if err != nil {
		return result{}, err
	}
	if set.Len() == 0 {
		h.retryIn(retryEvery)
	}
	e := held.NewEvent(&s.events[0], key).Failed(s.attempts, s.lastError)
	p, err := h.hold(ctx, s, []held.Event{e})
	if err != nil {
		return p, err
	}
	h.hasFailed[key] = true
	h.cfg.Logger.WarnContext(ctx, "a listener holds the events of a key", slog.String("listener", h.cfg.Name), slog.String("key", key),
		slog.String("event", e.Target), slog.Int("attempts", s.attempts), slog.Any("err", s.lastError), invoke.Stack(s.lastError))
	h.problems.Report(problems.EventsHeld, e.Err())
	return p, nil
}

// hold records the first events of a step, and then moves the checkpoint past them. In the other order, a crash in between would
// lose them. In this one it leaves a record that no state names, and the events are delivered again.
func (h *holder) hold(ctx context.Context, s *step, events []held.Event) (result, error) {
	next, err := h.writer.Record(ctx, h.set.Load(), events...)
	if err != nil {
		return result{}, err
	}
	p, err := h.commit(ctx, s.sink, &heldChange{expected: s.expected(), to: history.After(&s.events[len(events)-1]), set: always(next)})
	p.events = len(events)
	return p, err
}

// commit makes a change. Without transactions, the next save stores it.
func (h *holder) commit(ctx context.Context, to sink, c *heldChange) (p result, err error) {
	tx, isTx := to.(heldCommitter)
	switch {
	case isTx:
		// The watcher must not compare the reference while it changes. After a failure it compares the old one again, and so
		// notices a commit that took effect although its reply was lost.
		stored := h.storedRef.Swap(nil)
		p, err = tx.commitHeld(ctx, c)
		if err == nil {
			committed := p.held
			stored = &committed
		}
		h.storedRef.Store(stored)
	case len(c.released) > 0:
		p, err = to.apply(ctx, ctx, c.expected, c.released)
	}
	if err != nil {
		return result{}, err
	}
	h.publish(c.set(p.handled))
	p.point = c.to
	return p, nil
}

// probe checks the store once, before the first state with a suffix depends on it.
func (h *holder) probe(ctx context.Context) error {
	if h.isProbed {
		return nil
	}
	err := h.keeper.Probe(ctx, h.cfg.CheckpointName())
	h.isProbed = err == nil
	return err
}
