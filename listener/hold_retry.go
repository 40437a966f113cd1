package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/base/panics"
)

const (
	// retryEvery is the pause between two rounds, each of which tries every held key.
	retryEvery = time.Minute
	// retrySlice is how long a round may keep the other keys waiting. They then get as much time as it has taken.
	retrySlice = 250 * time.Millisecond
	// quickRetry is how long a retry may take if the next one is to have more events.
	quickRetry = time.Second
)

// nextRetry returns when retryHeld has work to do.
func (h *holder) nextRetry() (due time.Time, isHolding bool) { return *h.due.Load(), h.note() != "" }

func (h *holder) retryIn(d time.Duration) {
	due := time.Now().Add(d)
	h.due.Store(&due)
}

// retryHeld continues the round of retries if that is due. It returns an error only if the run must end.
func (r *run) retryHeld(ctx context.Context) error {
	h := r.holder
	due, isHolding := h.nextRetry()
	if !isHolding || time.Now().Before(due) {
		return nil
	}
	h.lock()
	defer h.unlock()
	if len(h.untried) == 0 {
		if r.sharesLease && h.isAskedForTurn(r.deliveryCtx) { //nolint:contextcheck // deliveryCtx is derived from ctx
			return errGiveWay
		}
		for _, key := range h.set.Load().summary.Keys {
			h.untried = append(h.untried, key.Key)
		}
	}
	began := time.Now()
	for len(h.untried) > 0 && time.Since(began) < retrySlice && r.deliveryError(ctx) == nil {
		hasMore, err := r.retryFirst(ctx, h.untried[0])
		if err != nil {
			return err
		}
		if !hasMore {
			h.untried = h.untried[1:]
		}
	}
	h.retryIn(time.Since(began))
	set := h.set.Load()
	if len(h.untried) == 0 && len(set.events) > 0 {
		h.retryIn(retryEvery)
		r.problems.report(eventsHeld, set.events[0].err())
	}
	return r.deliveryError(ctx)
}

// retryFirst passes the first events of a held key to the handler. hasMore says that the key needs another call in this round.
// It begins with one event, so that a failure is that of the first, and takes twice as many after each quick success.
func (r *run) retryFirst(ctx context.Context, key string) (hasMore bool, err error) {
	h, began := r.holder, time.Now()
	set := h.set.Load()
	events := set.ofKey(key, min(h.retrySize, maxChanges, r.cfg.SaveEvery))
	h.retrySize = 1
	change := &heldChange{after: r.point.Checkpoint, to: r.point, set: func(handled int) *heldSet {
		return set.without(key, max(handled, 1)) // the handler does not get an event that was removed
	}}
	change.released, err = h.readAgain(r.deliveryCtx, events) //nolint:contextcheck // deliveryCtx is derived from ctx
	if err == nil {
		err = r.changeHeld(ctx, change)
	}
	switch {
	case err != nil && len(events) > 1:
		return true, finalError(ctx, err)
	case err != nil:
		return false, r.noteFailedRetry(ctx, *events[0], err)
	}
	next := h.set.Load()
	recorded := *next
	recorded.unrecorded = nil
	err = r.retrier.untilStoreWorks(ctx, r.deliveryCtx, func() (err error) {
		recorded.record, err = h.append(ctx, next.record, next.unrecorded...)
		return err
	})
	if err != nil {
		return false, cmp.Or(r.deliveryError(ctx), err) // the next record makes up for it
	}
	h.publish(&recorded)
	delete(h.hasFailed, key)
	if !next.has(key) {
		r.cfg.Logger.InfoContext(ctx, "a listener has handled the held events of a key", slog.String("listener", r.cfg.Name), slog.String("key", key))
		return false, nil
	}
	h.retrySize = len(next.unrecorded)
	_, isTx := r.sink.(heldCommitter) // otherwise a failure would repeat the events before it
	if isTx && time.Since(began) < quickRetry {
		h.retrySize *= 2
	}
	return true, nil
}

// changeHeld commits a change that does not move the checkpoint.
func (r *run) changeHeld(ctx context.Context, c *heldChange) error {
	p, err := r.holder.commit(ctx, r.sink, c)
	if err != nil {
		return err
	}
	r.tracker.countStep(p, true)
	if !p.saved {
		r.countUnsaved(1)
	}
	return nil
}

// noteFailedRetry records the first error of an event in a run. Later ones write nothing. It returns an error if the run must end.
func (r *run) noteFailedRetry(ctx context.Context, e heldEvent, failure error) error { //nolint:gocritic // it changes its copy
	h := r.holder
	if err := cmp.Or(finalError(ctx, failure), r.deliveryError(ctx)); err != nil {
		return err
	}
	r.tracker.update(func(s *Status) { s.Failures++ })
	isOutage := isStoreError(failure) && e.Error != ""
	if isOutage || h.hasFailed[e.Key] {
		return nil
	}
	stored := errorText(failure)
	if stored != failure.Error() { // the record lacks the values that the error quotes
		r.cfg.Logger.WarnContext(ctx, "a held event has failed again", slog.String("listener", r.cfg.Name),
			slog.String("event", e.Target), slog.Any("err", failure))
	}
	if e.Error == stored {
		h.hasFailed[e.Key] = true
		return nil
	}
	e.Attempts, e.Error = e.Attempts+1, stored
	next, err := h.record(ctx, e)
	if err == nil {
		err = r.changeHeld(ctx, &heldChange{after: r.point.Checkpoint, to: r.point, set: always(next)})
	}
	h.hasFailed[e.Key] = err == nil
	if err != nil {
		return finalError(ctx, err) // otherwise the next round tries again
	}
	return nil
}

// readAgain returns held events as the listener has received them, up to the first that cannot be read. If the server has removed
// the very first, readAgain records it as skipped and returns none.
func (h *holder) readAgain(ctx context.Context, held []*heldEvent) ([]eventstore.ResolvedEvent, error) {
	events, errs := make([]eventstore.ResolvedEvent, len(held)), make([]error, len(held))
	var reads sync.WaitGroup
	ends := make([]panics.Relay, len(held)) // reading calls the client's hooks
	for i := range held {
		reads.Go(func() { ends[i].Run(func() { events[i], errs[i] = h.readOne(ctx, held[i]) }) })
	}
	reads.Wait()
	for i := range ends {
		ends[i].Raise()
	}
	failed := slices.IndexFunc(errs, func(err error) bool { return err != nil })
	switch {
	case failed < 0:
		return events, nil
	case failed > 0:
		return events[:failed], nil
	}
	err := errs[0]
	if isMissing(err) {
		err = h.skipRemoved(ctx, held[0])
	}
	if err != nil {
		return nil, storeError{fmt.Errorf("read the held event: %w", err)}
	}
	return nil, nil
}

func (h *holder) readOne(ctx context.Context, held *heldEvent) (eventstore.ResolvedEvent, error) {
	place := eventstore.At(parseEventName(held.Name).number)
	position, isAll := held.At.Position()
	if isAll {
		place = eventstore.AtPosition(position)
	}
	e, err := h.client.ReadEvent(ctx, h.cfg.Stream, place, h.log.records.opts...)
	if err == nil && e.Original().ID != held.ID {
		err = eventstore.ErrEventNotFound
	}
	filters.Unresolve(h.filter, &e)
	return e, err
}

func (h *holder) skipRemoved(ctx context.Context, held *heldEvent) error {
	// A follower of a cluster that has the record, which was written later, is not just behind.
	_, err := h.client.ReadEvent(ctx, h.log.records.stream, h.set.Load().record, h.log.records.opts...)
	if err != nil {
		return err
	}
	name, target := parseEventName(held.Name), parseEventName(held.Target)
	lost := eventstore.ResolvedEvent{
		Link: &eventstore.Event{Stream: name.stream, Number: name.number}, Event: &eventstore.Event{Stream: target.stream, Number: target.number},
	}
	lost.Position, lost.All = held.At.Position()
	skipped := failureLog{settings: h.settings, stream: cmp.Or(h.failures.stream, SkippedStream(h.cfg.Name))}
	_, err = skipped.add(ctx, lost, max(held.Attempts, 1), errRemovedWhileHeld)
	if err == nil {
		h.cfg.Logger.WarnContext(ctx, "a listener gave up on an event", slog.String("listener", h.cfg.Name),
			slog.String("event", held.Name), slog.Any("err", errRemovedWhileHeld), slog.String("recorded_in", skipped.stream))
	}
	return err
}

var errRemovedWhileHeld = errors.New("the server removed the event while it was held")
