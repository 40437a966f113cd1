package runner

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/problems"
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
func (h *holder) nextRetry() (due time.Time, isHolding bool) { return *h.due.Load(), h.ref().IsSet }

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
		if r.sharesLease && h.writer.IsAskedForTurn(r.deliveryCtx) {
			return errkind.ErrGiveWay
		}
		for _, key := range h.set.Load().Keys() {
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
	if len(h.untried) == 0 && set.Len() > 0 {
		h.retryIn(retryEvery)
		r.problems.Report(problems.EventsHeld, set.Oldest().Err())
	}
	return r.deliveryError(ctx)
}

// retryFirst passes the first events of a held key to the handler. hasMore says that the key needs another call in this round.
// It begins with one event, so that a failure is that of the first, and takes twice as many after each quick success.
func (r *run) retryFirst(ctx context.Context, key string) (hasMore bool, err error) {
	h, began := r.holder, time.Now()
	set := h.set.Load()
	events := set.First(key, min(h.retrySize, r.cfg.SaveEvery), maxTxBytes, h.largest)
	h.retrySize = 1
	change := &heldChange{expected: r.expected()}
	change.finish = func(_ context.Context, handled int) (history.Point, *held.Set, error) {
		return r.point, set.Without(key, max(handled, 1)), nil // the handler does not get an event that is dropped
	}
	change.events, err = h.writer.ReadAgain(r.deliveryCtx, set, events)
	for i := range change.events {
		h.largest = max(h.largest, eventinfo.Size(&change.events[i]))
	}
	if err == nil {
		err = r.changeHeld(ctx, change)
	}
	switch {
	case err != nil && len(events) > 1:
		return true, finalError(ctx, err)
	case err != nil:
		return false, r.noteFailedRetry(ctx, &events[0], err)
	}

	// A reference can leave out events of only one key. So the release needs its record before the next one is committed.
	next := h.set.Load()
	var recorded *held.Set
	err = r.untilStoreWorks(ctx, r.deliveryCtx, func() (err error) {
		recorded, err = h.writer.RecordRelease(ctx, next)
		return err
	})
	if err != nil {
		return false, cmp.Or(r.deliveryError(ctx), err) // the next record makes up for it
	}
	h.publish(recorded)
	delete(h.hasFailed, key)
	h.outages.Over()
	if !next.Has(key) {
		r.cfg.Logger.InfoContext(ctx, "a listener has handled the held events of a key", slog.String("listener", r.cfg.Name), slog.String("key", key))
		return false, nil
	}
	h.retrySize = set.Len() - next.Len()
	if r.cfg.IsTx && time.Since(began) < quickRetry { // without transactions, a failure would repeat the events before it
		h.retrySize *= 2
	}
	return true, nil
}

// changeHeld commits a change that does not move the checkpoint.
func (r *run) changeHeld(ctx context.Context, c *heldChange) error {
	p, err := r.holder.commitOnce(ctx, r.sink, c)
	if err != nil {
		return err
	}
	r.tracker.Count(p.handled, p.givenUp, true)
	if !p.isSaved {
		r.countUnsaved(1)
	}
	return nil
}

// noteFailedRetry records the first error of an event in a run. Later ones write nothing. It returns an error if the run must end.
func (r *run) noteFailedRetry(ctx context.Context, e *held.Event, failure error) error {
	h := r.holder
	err := cmp.Or(finalError(ctx, failure), r.deliveryError(ctx))
	if err != nil {
		return err
	}
	r.tracker.CountFailure()
	isOutage := errkind.IsStoreError(failure) && e.Error != ""
	if isOutage { // the record keeps the error of the handler
		r.warnOfOutage(ctx, e, failure)
	}
	if isOutage || h.hasFailed[e.Key] {
		return nil
	}
	failed := e.Failed(1, failure)
	if failed.Error != failure.Error() { // the record lacks the values that the error quotes
		r.cfg.Logger.WarnContext(ctx, "a held event has failed again", slog.String("listener", r.cfg.Name),
			slog.String("event", e.Target), slog.Any("err", failure))
	}
	if failed.Error == e.Error {
		h.hasFailed[e.Key] = true
		return nil
	}
	next, err := h.writer.Record(ctx, h.set.Load(), failed)
	if err == nil {
		err = r.changeHeld(ctx, &heldChange{expected: r.expected(), finish: changeTo(r.point, next)})
	}
	h.hasFailed[e.Key] = err == nil
	if err != nil {
		return finalError(ctx, err) // otherwise the next round tries again
	}
	return nil
}

// warnOfOutage says why a key stays held although its handler may be fixed, for example because a permission is missing.
func (r *run) warnOfOutage(ctx context.Context, e *held.Event, failure error) {
	isDue, _ := r.holder.outages.Due()
	if isDue {
		r.cfg.Logger.WarnContext(ctx, "a listener cannot retry a held event", slog.String("listener", r.cfg.Name),
			slog.String("event", e.Target), slog.Any("err", failure))
	}
}
