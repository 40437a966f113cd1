package listener

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

const (
	maxHeldKeys   = 100
	maxHeldEvents = 10_000
	maxKey        = 200 // bytes that are stored
	maxChanges    = 100 // in one record
)

var errFull = fmt.Errorf("the listener holds at most %d keys and %d events", maxHeldKeys, maxHeldEvents)

// holder sets aside the events of keys that fail; see RetryThenHold. Its methods are safe for concurrent use.
type holder struct {
	*retrier
	log *heldLog
	set atomic.Pointer[heldSet] // as the store has it, or gets it with the next save
	due atomic.Pointer[time.Time]
	// storedNote is the note that the store has, or nil while that is not certain. Each save replaces the pointer.
	storedNote atomic.Pointer[string]

	// busy has a value during each change of set, and guards the fields below. It is no mutex, because a change calls the handler,
	// and a wait for a mutex would stop the clock of testing/synctest.
	busy      chan struct{}
	end       eventstore.Checkpoint // at the last record, unless another instance has written one
	retrySize int                   // how many events the next retry may handle
	untried   []string              // the keys that the current round of retries has not finished
	hasFailed map[string]bool       // the keys whose error this run has recorded
	isProbed  bool                  // the store keeps notes
}

// heldChange is a change of the held events and the checkpoint.
type heldChange struct {
	after    eventstore.Checkpoint // the checkpoint before
	to       history.Point
	released []eventstore.ResolvedEvent // for the handler, which gets at least one of them
	set      func(handled int) *heldSet // the held events afterwards
}

func always(set *heldSet) func(int) *heldSet { return func(int) *heldSet { return set } }

// heldCommitter is a sink with transactions.
type heldCommitter interface {
	// commitHeld makes the whole change or none of it.
	commitHeld(ctx context.Context, c *heldChange) (progress, error)
}

func (h *holder) lock()   { h.busy <- struct{}{} }
func (h *holder) unlock() { <-h.busy }

// note returns the note for the checkpoint. h may be nil.
func (h *holder) note() string {
	if h == nil {
		return ""
	}
	return h.set.Load().note
}

// load continues with the events that the stored checkpoint names.
func (h *holder) load(ctx context.Context, note string) error {
	h.lock()
	defer h.unlock()
	h.log.last.Store(nil) // the server may have been restored
	named, err := h.log.named(ctx, note)
	if err != nil {
		return err
	}
	set := *named
	set.note, set.unrecorded = note, nil
	if note != "" || h.cfg.OnFailure.action == hold {
		set.record, err = h.makeLast(ctx, named)
		if err == nil && h.part != nil {
			err = h.part.whole.heldLog.notePartitions(ctx)
		}
		if err != nil {
			return err
		}
	}
	now := time.Now()
	h.due.Store(&now)
	h.untried, h.retrySize, h.hasFailed = nil, 1, make(map[string]bool)
	h.storedNote.Store(&note)
	h.publish(&set)
	return nil
}

// makeLast makes the last record list the events of a set, because Failures reads that one.
func (h *holder) makeLast(ctx context.Context, set *heldSet) (_ eventstore.Checkpoint, err error) {
	known := set
	if len(set.unrecorded) > 0 {
		known = noneHeld
	}
	last, _, err := h.log.records.read(ctx, eventstore.End, known)
	switch {
	case errors.Is(err, errRecordMissing):
	case err != nil:
		return eventstore.Start, err
	case last.partitions != 0: // the listener was reset
	case slices.EqualFunc(last.events, set.events, func(a, b *heldEvent) bool { return *a == *b }):
		h.end = last.record
		return h.end, nil
	case len(set.events) == 0:
		h.cfg.Logger.WarnContext(ctx, "a listener forgets held events, because its checkpoint does not name them",
			slog.String("listener", h.cfg.Name), slog.Int("events", len(last.events)),
			slog.String("advice", "this is normal after a rebuild or a crash; if you have moved the checkpoint past them, rebuild"))
	}
	h.end, err = h.log.append(ctx, eventstore.Any, set.record, set.unrecorded...)
	return h.end, err
}

func (h *holder) publish(set *heldSet) {
	h.set.Store(set)
	h.tracker.noteHeld(set)
	if len(set.events) == 0 {
		h.problems.solved(eventsHeld)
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
	return storedKey(key), nil
}

func storedKey(key string) string {
	if len(key) > maxKey || !utf8.ValidString(key) {
		key = fmt.Sprintf("%s...%x", strings.ToValidUTF8(key[:min(len(key), maxKey)], ""), sha256.Sum256([]byte(key)))
	}
	return key
}

// apply is sink.apply for the events of a step, except that it holds those of held keys. h may be nil.
func (h *holder) apply(ctx, deliveryCtx context.Context, s *step) (progress, error) {
	if h == nil || h.note() == "" {
		return s.sink.apply(ctx, deliveryCtx, s.after, s.events)
	}
	p, free, err := h.holdLater(ctx, s)
	if free == 0 {
		return p, err
	}
	return s.sink.apply(ctx, deliveryCtx, s.after, s.events[:free])
}

// holdLater holds the first events of a step if their keys are held. Otherwise it returns how many are free.
func (h *holder) holdLater(ctx context.Context, s *step) (_ progress, free int, _ error) {
	h.lock()
	defer h.unlock()
	set := h.set.Load()
	room := min(maxChanges, maxHeldEvents-len(set.events))
	var changes []heldEvent
	for i := range s.events {
		key, err := h.keyOf(&s.events[i])
		if err != nil && i == 0 {
			return progress{}, 0, err
		}
		isFree := err == nil && !set.has(key)
		if isFree && len(changes) == 0 {
			free++
			continue
		}
		if err != nil || isFree || free > 0 || len(changes) >= room {
			break
		}
		changes = append(changes, set.known(newHeldEvent(&s.events[i], key)))
	}
	switch {
	case free > 0:
		return progress{}, free, nil
	case len(changes) == 0:
		return progress{}, 0, errFull
	}
	p, err := h.hold(ctx, s, changes)
	return p, 0, err
}

// holdFailed holds the first event of a step after its last attempt.
func (h *holder) holdFailed(ctx context.Context, s *step) (progress, error) {
	h.lock()
	defer h.unlock()
	set := h.set.Load()
	if len(set.first) >= maxHeldKeys || len(set.events) >= maxHeldEvents {
		return progress{}, errFull
	}
	key, err := h.keyOf(&s.events[0])
	if err == nil {
		err = h.probe(ctx)
	}
	if err != nil {
		return progress{}, err
	}
	if len(set.events) == 0 {
		h.retryIn(retryEvery)
	}
	e := newHeldEvent(&s.events[0], key)
	e.Attempts, e.Error = s.attempts, errorText(s.lastError)
	p, err := h.hold(ctx, s, []heldEvent{e})
	if err != nil {
		return p, err
	}
	h.hasFailed[key] = true
	h.cfg.Logger.WarnContext(ctx, "a listener holds the events of a key", slog.String("listener", h.cfg.Name), slog.String("key", key),
		slog.String("event", e.Target), slog.Int("attempts", s.attempts), slog.Any("err", s.lastError), invoke.Stack(s.lastError))
	h.problems.report(eventsHeld, e.err())
	return p, nil
}

// hold records the first events of a step, and moves the checkpoint past them.
func (h *holder) hold(ctx context.Context, s *step, events []heldEvent) (progress, error) {
	next, err := h.record(ctx, events...)
	if err != nil {
		return progress{}, err
	}
	p, err := h.commit(ctx, s.sink, &heldChange{after: s.after, to: history.After(&s.events[len(events)-1]), set: always(next)})
	p.events = len(events)
	return p, err
}

// record stores changes of the held events, and returns the set that a commit can then make the current one.
func (h *holder) record(ctx context.Context, changes ...heldEvent) (*heldSet, error) {
	set := h.set.Load()
	next := set.with(changes...)
	previous := set.record
	if len(set.events) == 0 {
		previous = eventstore.Start
	}
	var err error
	next.record, err = h.append(ctx, previous, slices.Concat(set.unrecorded, changes)...)
	next.note = noteOf(next)
	return next, err
}

func (h *holder) append(ctx context.Context, previous eventstore.Checkpoint, changes ...heldEvent) (eventstore.Checkpoint, error) {
	at, err := h.log.append(ctx, eventstore.Any, previous, changes...)
	if err != nil {
		return at, storeError{err}
	}
	if h.end.IsStart() {
		h.end = at
	} else {
		h.end = eventstore.At(ordering.NextNumber(h.end) + 1)
	}
	return at, nil
}

// commit makes a change. Without transactions, the next save stores it.
func (h *holder) commit(ctx context.Context, to sink, c *heldChange) (p progress, err error) {
	tx, isTx := to.(heldCommitter)
	switch {
	case isTx:
		note := h.storedNote.Swap(nil)
		p, err = tx.commitHeld(ctx, c)
		if err == nil {
			committed := p.note
			note = &committed
		}
		h.storedNote.Store(note)
	case len(c.released) > 0:
		p, err = to.apply(ctx, ctx, c.after, c.released)
	}
	if err != nil {
		return progress{}, err
	}
	h.publish(c.set(p.handled))
	p.point = c.to
	return p, nil
}

// probe returns an error if the store drops the note of a checkpoint, which would lose the held events.
func (h *holder) probe(ctx context.Context) error {
	if h.isProbed {
		return nil
	}
	store, name, sample := h.cfg.Store, h.checkpointName()+heldSuffix, withEpoch(withNote(eventstore.At(0), "0"), h.cfg.Partitions)
	if err := store.Save(ctx, name, sample); err != nil {
		return fmt.Errorf("save the checkpoint %q: %w", name, err)
	}
	at, err := store.Load(ctx, name)
	if err != nil || at != sample {
		return errors.Join(err, fmt.Errorf("the store returned %q for %q; RetryThenHold and Partitions need one that keeps the result of MarshalText", at, sample))
	}
	h.isProbed = true
	remover, ok := store.(Remover)
	if ok {
		_ = remover.Remove(ctx, name) // it does no harm if it stays
	}
	return nil
}
