package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
)

const (
	// retryEvery is the pause between two rounds, each of which tries every held key.
	retryEvery = time.Minute
	// retrySlice is how long a round may keep the other keys waiting. They then get as much time as it has taken.
	retrySlice = 250 * time.Millisecond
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

// retryFirst passes the first event of a held key to the handler. hasMore says that it has succeeded, and further events wait.
func (r *run) retryFirst(ctx context.Context, key string) (hasMore bool, err error) {
	h := r.holder
	set := h.set.Load()
	index := set.first[key]
	first := *set.events[index]
	release := heldEvent{At: first.At, IsReleased: true}
	next := set.with(release)
	next.note = noteWithout(set, index)

	change := &heldChange{after: r.point.Checkpoint, to: r.point, set: next}
	change.released, err = h.readAgain(r.deliveryCtx, &first) //nolint:contextcheck // deliveryCtx is derived from ctx
	if err == nil {
		err = r.changeHeld(ctx, change)
	}
	if err != nil {
		return false, r.noteFailedRetry(ctx, &first, err)
	}
	recorded := *next
	err = r.retrier.untilStoreWorks(ctx, r.deliveryCtx, func() (err error) {
		recorded.record, err = h.append(ctx, set.record, release)
		return err
	})
	if err != nil {
		return false, cmp.Or(r.deliveryError(ctx), err) // the next run writes the record
	}
	h.publish(&recorded)
	delete(h.hasFailed, key)
	if !next.has(key) {
		r.cfg.Logger.InfoContext(ctx, "a listener has handled the held events of a key", slog.String("listener", r.cfg.Name), slog.String("key", key))
	}
	return next.has(key), nil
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
func (r *run) noteFailedRetry(ctx context.Context, e *heldEvent, failure error) error {
	h := r.holder
	if err := cmp.Or(finalError(ctx, failure), r.deliveryError(ctx)); err != nil {
		return err
	}
	r.tracker.update(func(s *Status) { s.Failures++ })
	isOutage := isStoreError(failure) && e.Error != ""
	if isOutage || h.hasFailed[e.Key] || e.Error == errorText(failure) {
		return nil
	}
	e.Attempts, e.Error = e.Attempts+1, errorText(failure)
	next, err := h.record(ctx, *e)
	if err == nil {
		err = r.changeHeld(ctx, &heldChange{after: r.point.Checkpoint, to: r.point, set: next})
	}
	h.hasFailed[e.Key] = err == nil
	if err != nil {
		return finalError(ctx, err) // otherwise the next round tries again
	}
	return nil
}

// readAgain returns a held event as the listener has received it. If the server has removed it, readAgain records it as skipped
// and returns none.
func (h *holder) readAgain(ctx context.Context, held *heldEvent) ([]eventstore.ResolvedEvent, error) {
	name, target := parseEventName(held.Name), parseEventName(held.Target)
	position, isAll := held.At.Position()
	place := eventstore.At(name.number)
	if isAll {
		place = eventstore.AtPosition(position)
	}
	e, err := h.client.ReadEvent(ctx, h.cfg.Stream, place, h.log.records.opts...)
	if err == nil && e.Original().ID == held.ID {
		filters.Unresolve(h.filter, &e)
		return []eventstore.ResolvedEvent{e}, nil
	}
	if err == nil || isMissing(err) { // a follower of a cluster that has the later record is not just behind
		_, err = h.client.ReadEvent(ctx, h.log.records.stream, h.set.Load().record, h.log.records.opts...)
	}
	if err != nil {
		return nil, storeError{fmt.Errorf("read the held event: %w", err)}
	}
	lost := eventstore.ResolvedEvent{
		Link: &eventstore.Event{Stream: name.stream, Number: name.number}, Event: &eventstore.Event{Stream: target.stream, Number: target.number},
		Position: position, All: isAll,
	}
	skipped := failureLog{client: h.client, cfg: &h.cfg, stream: cmp.Or(h.failures.stream, SkippedStream(h.cfg.Name))}
	_, err = skipped.add(ctx, lost, max(held.Attempts, 1), errRemovedWhileHeld)
	if err == nil {
		h.cfg.Logger.WarnContext(ctx, "a listener gave up on an event", slog.String("listener", h.cfg.Name),
			slog.String("event", held.Name), slog.Any("err", errRemovedWhileHeld), slog.String("recorded_in", skipped.stream))
	}
	return nil, err
}

var errRemovedWhileHeld = errors.New("the server removed the event while it was held")
