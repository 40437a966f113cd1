package listener

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/subscription"
)

// run holds the state of a listener between one subscription and its end.
type run struct {
	*follower
	sink       sink
	sub        source
	saved      *lastSaved
	point      history.Point // after the last handled event
	isUnsaved  bool          // point is not saved
	sinceSave  int           // events handled since the last attempt to save
	savedAt    time.Time     // of that attempt
	isCaughtUp bool          // as the last notice says

	sharesLease bool // a standby may be waiting for it

	hasLeftOut bool      // Config.Pick has left out an event since passedAt
	passedAt   time.Time // when the checkpoint last moved over such events

	next  gathered
	spare []eventstore.ResolvedEvent // the memory of the last batch

	onNotice  func(subscription.Notice)   // called by the subscription, between two events
	meanwhile func(context.Context) error // retryHeld, which as a method value would be allocated for each event

	// deliveryCtx ends when the listener must not begin to handle another event. The context of the handler is
	// another one, so that Pause lets the handler finish. waitCtx also ends when the checkpoint is to be saved.
	deliveryCtx context.Context    //nolint:containedctx // a run lasts no longer than this context
	waitCtx     context.Context    //nolint:containedctx // see deliveryCtx
	cancelWait  context.CancelFunc // releases waitCtx
}

// loop takes events from the subscription, passes them to the sink and saves the checkpoint when it is due. It
// returns when deliveryCtx ends or an error ends the run.
func (r *run) loop(ctx context.Context) error {
	defer func() { r.cancelWait() }()
	r.stopSaveTimer()
	r.meanwhile = r.retryHeld
	for {
		if err := r.retryHeld(ctx); err != nil {
			return err
		}
		err := r.gather() //nolint:contextcheck // waitCtx is derived from ctx
		switch {
		case r.deliveryCtx.Err() != nil:
			if len(r.next.events) == 0 && r.next.err == nil { // otherwise they are delivered again
				_ = r.advancePastOthers(ctx) // if it fails, the next run reads more events
			}
			return r.deliveryCtx.Err()
		case err == nil:
			err = r.handleBatch(ctx)
		case errors.Is(err, errRetryDue):
			err = nil
		case r.waitCtx.Err() != nil && errors.Is(err, r.waitCtx.Err()):
			err = r.advancePastOthers(ctx) // the save timer has expired
		}
		if err != nil {
			return err
		}
		if err := r.deliveryError(ctx); err != nil {
			return err
		}
		if err := r.saveIfDue(ctx, r.waitCtx.Err() != nil); err != nil {
			return err
		}
	}
}

// saveIfDue saves the checkpoint after enough events, or when the save timer has expired.
func (r *run) saveIfDue(ctx context.Context, hasExpired bool) error {
	isDue := hasExpired || r.hasEnoughToSave()
	if r.isUnsaved && isDue {
		return r.saveOrRetryLater(ctx)
	}
	if hasExpired {
		r.stopSaveTimer()
	}
	return nil
}

// deliveryError returns why the handler gets no further event, or nil. deliveryCtx ends a moment after ctx, and the handler
// may have seen the end of ctx already.
func (r *run) deliveryError(ctx context.Context) error { return cmp.Or(r.deliveryCtx.Err(), ctx.Err()) }

// handleBatch handles the gathered events.
func (r *run) handleBatch(ctx context.Context) error {
	events, notices := r.next.events, r.next.notices
	r.next = gathered{events: r.spare[:0], err: r.next.err}
	r.tracker.noteTaken(len(events), &events[0])
	handle := func() error { return r.handleEvents(ctx, events) }
	var err error
	if r.readsAhead() && len(notices) == 0 {
		err = r.readAhead(r.sink.batching(), handle) //nolint:contextcheck // deliveryCtx is derived from ctx
	} else {
		err = handle()
	}
	clear(events)
	r.spare = events
	if len(r.next.events) == 0 {
		notices, r.next.notices = append(notices, r.next.notices...), nil
	}
	if err := cmp.Or(err, r.deliveryError(ctx)); err != nil {
		return err
	}
	for _, n := range notices {
		r.reportNotice(ctx, n)
	}
	return nil
}

// readsAhead reports whether the next batch is gathered while this one is handled.
func (r *run) readsAhead() bool { return r.sink.batching().readsAhead && !r.isCaughtUp }

// handleEvents passes events to the sink until it has handled or skipped all of them.
func (r *run) handleEvents(ctx context.Context, events []eventstore.ResolvedEvent) error {
	for len(events) > 0 {
		s := r.newStep(events)
		s.meanwhile = r.meanwhile
		if err := s.do(ctx, r.deliveryCtx); err != nil {
			return err
		}
		s.events, events = events[:s.result.events], events[s.result.events:]
		r.advance(&s)
		if err := r.deliveryError(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) newStep(events []eventstore.ResolvedEvent) step {
	return step{retrier: r.retrier, sink: r.sink, holder: r.holder, after: r.point.Checkpoint, events: events}
}

// advance moves the checkpoint after the sink has handled or skipped the events of a step.
func (r *run) advance(done *step) {
	p := done.result
	r.recent.add(done)
	r.problems.solved(streamEmpty)
	r.point = p.point
	r.tracker.advance(p, len(done.events))
	if p.saved {
		r.saved.set(p.point.Checkpoint)
	} else {
		r.countUnsaved(p.events)
	}
}

// hasEnoughToSave reports whether so many events are handled that the checkpoint is saved before the timer expires. A save
// to a disk takes longer than a hundred fast calls of a handler, so a listener that catches up saves less often.
func (r *run) hasEnoughToSave() bool {
	return r.sinceSave >= r.sink.batching().saveEvery && (r.isCaughtUp || time.Since(r.savedAt) >= r.savePause())
}

// countUnsaved counts handled events whose checkpoint is not saved, and starts the save timer with the first one.
func (r *run) countUnsaved(events int) {
	r.sinceSave += events
	if !r.isUnsaved {
		r.isUnsaved = true
		r.startSaveTimer(r.cfg.SaveAfter)
	}
}

func (r *run) reportNotice(ctx context.Context, n subscription.Notice) {
	if n.Kind == subscription.NoticeCaughtUp {
		r.isCaughtUp = true
		r.tracker.noteNoBacklog()
	}
	if n.Kind == subscription.NoticeFellBehind {
		r.isCaughtUp = false
	}
	if r.cfg.OnNotice != nil {
		r.cfg.OnNotice(n)
	}
	if n.Kind == subscription.NoticeCaughtUp && r.cfg.OnCaughtUp != nil {
		r.cfg.OnCaughtUp(ctx)
	}
}

// lastMark is how long a run that ends waits for the mark of a checkpoint after events that are not picked.
const lastMark = time.Second

// advancePastOthers moves the checkpoint over events that are not picked.
func (r *run) advancePastOthers(ctx context.Context) error {
	isCatchingUp := r.isUnsaved && !r.isCaughtUp && r.deliveryCtx.Err() == nil // the request for the mark would delay that
	if !r.picks() || isCatchingUp {
		return nil
	}
	if r.deliveryCtx.Err() == nil && !r.isTimeToPass() {
		return nil
	}
	marking, cancel := withGrace(r.deliveryCtx, lastMark)
	defer cancel()
	to := r.sub.Point(marking) //nolint:contextcheck // deliveryCtx is derived from ctx
	if !ordering.After(to.Checkpoint, r.point.Checkpoint) {
		return nil
	}
	p, err := r.sink.skipTo(ctx, r.point.Checkpoint, to, nil)
	if err != nil {
		if finalError(ctx, err) == nil {
			r.tracker.noteProblem(saveFails, err) // the next event or the next timer retries it
			err = nil
		}
		return err
	}
	r.problems.solved(streamEmpty)
	r.point = p.point
	r.tracker.moveTo(r.point)
	if p.saved {
		r.saved.set(p.point.Checkpoint)
	} else {
		r.isUnsaved = true
	}
	return nil
}

// saveOthersAfter is the longest time between two saves of a checkpoint that has only passed events that are not picked.
// It saves no work, but the next run reads fewer events. In a listener of $all, each save is such an event itself if the
// store is a StreamStore.
const saveOthersAfter = 30 * time.Second

// isTimeToPass is called every saveOthersAfter. While a listener gets no events at all, its partitions together save less often
// than it would without them.
func (r *run) isTimeToPass() bool {
	isDue := r.hasLeftOut || time.Since(r.passedAt) >= 2*time.Duration(r.cfg.Partitions)*saveOthersAfter
	if isDue {
		r.hasLeftOut, r.passedAt = false, time.Now()
	}
	return isDue
}

// stopSaveTimer makes the loop wait for events only. If some events are not picked, a slow timer runs all the same,
// because the checkpoint advances without events.
func (r *run) stopSaveTimer() {
	r.cancelWait()
	r.waitCtx, r.cancelWait = r.deliveryCtx, func() {}
	switch {
	case r.picks():
		r.startSaveTimer(max(r.cfg.SaveAfter, saveOthersAfter))
	case r.point.Checkpoint.IsStart(): // there may be no event for a long time
		r.waitCtx, r.cancelWait = context.WithTimeout(r.deliveryCtx, time.Minute)
	}
	r.problems.remindOfEmptyStream()
}

// startSaveTimer makes the loop stop waiting for events after d, to save the checkpoint.
func (r *run) startSaveTimer(d time.Duration) {
	r.cancelWait()
	r.waitCtx, r.cancelWait = context.WithTimeout(r.deliveryCtx, d)
}

// saveOrRetryLater saves the checkpoint. It returns an error only if the lease is lost or the checkpoint has moved
// back. After any other error the next save retries.
func (r *run) saveOrRetryLater(ctx context.Context) error {
	r.sinceSave, r.savedAt = 0, time.Now()
	err := r.save(bookkeeping.Mark(ctx))
	switch {
	case errors.Is(err, errNoLease), errors.Is(err, errCheckpointMoved):
		return err
	case err != nil && ctx.Err() != nil:
		// The run ends, and saveAtTheEnd tries again.
	case err != nil:
		// The events are handled, and would be handled again only after a restart. So the run continues.
		r.tracker.noteProblem(saveFails, err)
		r.startSaveTimer(r.cfg.SaveAfter)
	default:
		r.problems.solved(saveFails)
		r.stopSaveTimer()
	}
	return nil //nolint:nilerr // a later save tries again
}

// saveAtTheEnd saves the checkpoint of a run that has ended. It tries again until it succeeds, ctx ends, or the error
// is final, because the events after the last saved checkpoint are handled again.
func (r *run) saveAtTheEnd(ctx context.Context) error {
	waits := pause.Doubling(50*time.Millisecond, time.Second)
	for {
		err := r.save(ctx)
		if err == nil {
			r.problems.solved(saveFails)
		}
		if !isStoreError(err) || pause.For(ctx, waits.NextBackOff()) != nil {
			return err
		}
	}
}

func (r *run) save(ctx context.Context) error {
	if !r.isUnsaved {
		return nil
	}
	r.saves.active.Add(1)
	defer r.saves.end()
	if err := r.saved.check(ctx); err != nil {
		return err
	}
	note := r.holder.note()
	at := withEpoch(withNote(r.point.Checkpoint, note), r.sinks.layout.last)
	r.holder.storedNote.Store(nil)
	if err := r.sink.save(ctx, history.Point{Checkpoint: at, Mark: r.point.Mark}); err != nil {
		return err
	}
	r.holder.storedNote.Store(&note)
	r.saved.noteSave(ctx, r.point.Checkpoint)
	r.isUnsaved = false
	return nil
}
