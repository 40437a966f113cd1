package waitfor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/observe"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/timing"
	"github.com/goeventstore/eventstore/subscription"
)

// waiter is a call of WaitFor. After await has added it, only the goroutine of the waiters changes it.
type waiter struct {
	event    eventinfo.Name
	created  time.Time           // of the event; zero if it was removed, until the search or the listener knows it
	position eventstore.Position // of the event; zero if the server has not told it
	isLink   bool
	removed  error      // why the event could not be read; nil if it was read
	done     chan error // the goroutine of the waiters sends the result, once and without waiting

	// If isFound, the wait is over when the checkpoint is after place. Otherwise the event is not before place.
	place   eventstore.Checkpoint
	isFound bool

	record     eventstore.Checkpoint // at the event or its link in the followed stream; Start if the search has not read it
	doubtUntil time.Time             // when the wait ends, because the event or its link seems to be removed; zero otherwise
	awaited    recordRef             // for the goroutine of the call; waiting.mu guards it

	heldIn *held.Set // in which the event was last looked up
	held   error     // ErrHeld if that has the event, or an earlier one of its stream
	reason error     // a copy of held for the goroutine of the call, once nothing else is missing; waiting.mu guards it

	passedBy eventstore.Checkpoint // the first checkpoint that was seen after place; Start until then
	mark     history.Mark          // of passedBy; zero if it needs no check
	end      eventstore.Checkpoint // the stream reaches at least so far
}

func (w *waiter) found(place, end eventstore.Checkpoint) {
	w.place = place
	w.end = end
	w.isFound = true
}

func (w *waiter) isPassedBy(at eventstore.Checkpoint) bool {
	return w.isFound && ordering.After(at, w.place)
}

// isOver reports whether the event is handled if the listener has the checkpoint at.
func (w *waiter) isOver(at eventstore.Checkpoint) bool {
	needsNoEvent := w.isFound && w.place.IsStart()
	isPassed := w.isPassedBy(at) && !w.passedBy.IsStart() && !ordering.After(w.passedBy, w.end)
	return needsNoEvent || isPassed
}

// waiters are the calls of WaitFor of a listener. One goroutine serves them all, so that they share their requests. The
// first call starts it, and the last one stops it.
type waiters struct {
	stop  context.CancelFunc
	ended chan struct{} // closed by the goroutine when it ends
	wake  chan struct{} // has room for one signal, which says that the goroutine must look again

	// waiting.mu guards these fields:
	calls     int
	pending   map[*waiter]struct{}  // the calls without a result
	wakeAfter eventstore.Checkpoint // a checkpoint up to this one is of no interest
	lastErr   error                 // why the last look has failed
}

func (ws *waiters) signal() {
	select {
	case ws.wake <- struct{}{}:
	default:
	}
}

// wake makes the goroutine of the waiters look again, if the state or the checkpoint is of interest.
func (g *waiting) wake(at eventstore.Checkpoint, isNewState bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.waiters == nil {
		return
	}
	if isNewState || ordering.After(at, g.waiters.wakeAfter) {
		g.waiters.signal()
	}
}

// await waits until the checkpoint has passed the event of w. It returns errRemoved or errDoubtful if that may never happen.
func (g *waiting) await(ctx context.Context, w *waiter) error {
	ws := g.addWaiter(ctx, w)
	defer g.removeWaiter(ws, w)
	recheck := time.NewTicker(recheckEvery)
	defer recheck.Stop()
	for ctx.Err() == nil {
		select {
		case err := <-w.done:
			return err
		case <-recheck.C:
			if g.isAwaitedRemoved(ctx, w) && len(w.done) == 0 {
				return errRemoved
			}
		case <-ctx.Done():
		}
	}
	s, isRunning := g.tracker.Status(), g.tracker.Snapshot().IsRunning
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case w.reason != nil:
		return fmt.Errorf("%w; %w", ctx.Err(), w.reason)
	case ws.lastErr != nil:
		return pause.ContextError(ctx, ws.lastErr)
	case s.Problem != "":
		return fmt.Errorf("%w; %s", ctx.Err(), s.Problem)
	case !isRunning:
		return fmt.Errorf("%w; the listener is not running in this process", ctx.Err())
	case g.cfg.IsPartition() && s.State == progress.Waiting:
		return fmt.Errorf("%w; partition %d is paused or belongs to another instance", ctx.Err(), g.cfg.Partition())
	}
	return fmt.Errorf("%w; the listener is %v, and its checkpoint is %q%s", ctx.Err(), s.State, s.Checkpoint, g.indexHint(&s))
}

// indexHint says why a listener that has no events to handle has not reached an event. It is empty without an index.
func (g *waiting) indexHint(s *progress.Status) string {
	x := g.cfg.Index()
	switch {
	case x.Name == "" || s.State != progress.Following || s.Lag != 0:
		return ""
	case x.IsUserDefined():
		return fmt.Sprintf("; the index %q is behind the log, or has excluded the event and has no later one", x.Name)
	default:
		return fmt.Sprintf("; the index %q may be behind the log", x.Name)
	}
}

func (g *waiting) addWaiter(ctx context.Context, w *waiter) *waiters {
	g.mu.Lock()
	defer g.mu.Unlock()
	ws := g.waiters
	if ws == nil {
		ws = &waiters{ended: make(chan struct{}), wake: make(chan struct{}, 1), pending: make(map[*waiter]struct{})}
		ctx, ws.stop = context.WithCancel(bookkeeping.Mark(context.WithoutCancel(ctx))) // it also serves later calls
		g.waiters = ws
		go g.serveWaiters(ctx, ws)
	} else {
		ws.signal()
	}
	ws.calls++
	ws.pending[w] = struct{}{}
	return ws
}

func (g *waiting) removeWaiter(ws *waiters, w *waiter) {
	g.mu.Lock()
	delete(ws.pending, w)
	ws.calls--
	isLast := ws.calls == 0
	if isLast {
		g.waiters = nil
	}
	g.mu.Unlock()
	if isLast {
		ws.stop()
		<-ws.ended
	}
}

// serveWaiters looks whether waits are over: when a call begins, when the listener has moved far enough, and after pauses.
func (g *waiting) serveWaiters(ctx context.Context, ws *waiters) {
	defer close(ws.ended)
	polls := pause.Doubling(timing.FirstPoll, timing.LastPoll)
	for ctx.Err() == nil {
		g.mu.Lock()
		list := slices.Collect(maps.Keys(ws.pending))
		ws.wakeAfter = eventstore.End
		g.mu.Unlock()
		before := g.tracker.Snapshot().At.Checkpoint

		var at eventstore.Checkpoint
		err := invoke.Handler(func() (err error) { // no caller could recover from a panic of the store in this goroutine
			at, err = g.look(ctx, list)
			return err
		})
		g.finishWaiters(ws, list, at, err)
		now := g.tracker.Snapshot().At.Checkpoint
		if now != before { // it has moved while wakeAfter was End
			g.wake(now, false)
		}

		timer := time.NewTimer(polls.NextBackOff())
		select {
		case <-ws.wake:
			polls.Reset()
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// look returns the checkpoint before which all events are handled, and searches the events that are not found yet.
func (g *waiting) look(ctx context.Context, list []*waiter) (eventstore.Checkpoint, error) {
	if len(list) == 0 {
		return eventstore.Start, nil
	}
	position, err := g.view.Locate(ctx, g.runner)
	if err != nil {
		return eventstore.Start, err
	}
	at := position.At.Checkpoint
	if at.IsEnd() { // the listener has not begun yet
		at = eventstore.Start
	}
	_, isPosition := at.Position()
	if !at.IsStart() && isPosition != (g.cfg.Stream == eventstore.AllStreams) {
		return eventstore.Start, fmt.Errorf("%w: the checkpoint %q does not belong to the stream %q", eventstore.ErrArgument, at, g.cfg.Stream)
	}
	searchErr := findPlaces(ctx, g.cfg, list, at)
	g.recallDoubtful(list)
	historyErr := g.checkWithinStream(ctx, list, at, position.DoubtfulMark)
	err = noteHeld(ctx, list, at, &position)
	if err != nil {
		return eventstore.Start, err
	}
	return at, cmp.Or(searchErr, historyErr)
}

// noteHeld tells the waiters whose events the checkpoint has passed whether they are held. All of them share one read of the list.
func noteHeld(ctx context.Context, list []*waiter, at eventstore.Checkpoint, position *observe.Position) error {
	var set *held.Set
	for _, w := range list {
		if !w.isOver(at) {
			continue
		}
		if set == nil {
			var err error
			set, err = position.Held(ctx)
			if err != nil {
				return err
			}
		}
		if set != w.heldIn {
			w.heldIn = set
			w.held = set.Blocks(w.event)
		}
	}
	return nil
}

// finishWaiters gives their results to the waiters that have one after a look.
func (g *waiting) finishWaiters(ws *waiters, list []*waiter, at eventstore.Checkpoint, err error) {
	now := g.tracker.Snapshot()
	g.mu.Lock()
	defer g.mu.Unlock()
	ws.lastErr = err
	var final error
	if errkind.IsFinal(err) || errors.As(err, new(*eventstore.PanicError)) {
		final = err
	}
	if !now.IsRunning && now.RunErr != nil {
		isBeyondEnd := errkind.IsOtherHistory(now.RunErr)
		if isBeyondEnd || !g.cfg.HasLeases() {
			final = fmt.Errorf("the listener has failed: %w", now.RunErr)
		}
		if isBeyondEnd { // the checkpoint says nothing about the events that the stream has now
			at = eventstore.Start
		}
	}
	for _, w := range list {
		w.awaited = g.awaitedBy(w)
		isOver := w.isOver(at)
		if err == nil {
			w.reason = nil
		}
		switch {
		case isOver && w.held == nil:
			w.done <- nil
			delete(ws.pending, w)
		case final != nil:
			w.done <- final
			delete(ws.pending, w)
		case isOver: // a retry releases the event without moving the checkpoint, which the next poll notices
			w.reason = w.held
			w.awaited = recordRef{}
		case !w.doubtUntil.IsZero() && !time.Now().Before(w.doubtUntil):
			w.done <- errDoubtful
			delete(ws.pending, w)
		case ordering.After(ws.wakeAfter, w.place):
			ws.wakeAfter = w.place
		}
	}
}

// checkWithinStream looks whether the checkpoints that have passed the events of waiters belong to the history of the
// server. After the restore of a backup, a checkpoint is also after new events that the listener has never handled. at is
// the checkpoint now.
func (g *waiting) checkWithinStream(ctx context.Context, list []*waiter, at eventstore.Checkpoint, mark history.Mark) error {
	doubtful := make(map[history.Mark][]*waiter)
	for _, w := range list {
		if !w.isPassedBy(at) {
			continue
		}
		// It keeps the first checkpoint, because a follower of a cluster may never reach the newest one.
		if w.passedBy.IsStart() || !ordering.After(at, w.passedBy) {
			w.passedBy, w.mark = at, mark
		}
		if at == g.cfg.From { // which may be beyond the end
			w.end = at
		}
		if !w.isOver(at) || !w.mark.IsZero() {
			w.end = eventstore.Start // the wait is not over before the check
			doubtful[w.mark] = append(doubtful[w.mark], w)
		}
	}
	for mark, list := range doubtful {
		err := g.checkWaiters(ctx, list, at, mark)
		if err != nil {
			return err
		}
	}
	return nil
}

// checkWaiters is checkWithinStream for waiters that have this mark.
func (g *waiting) checkWaiters(ctx context.Context, list []*waiter, at eventstore.Checkpoint, mark history.Mark) error {
	const advice = "if the database was restored, correct the read model and the checkpoint"
	stream, end := g.cfg.History(g.cfg.Stream), eventstore.Start
	verdict, err := stream.Check(ctx, mark)
	switch verdict {
	case history.Changed:
		for _, w := range list {
			w.passedBy = eventstore.Start // a corrected checkpoint gets its own check
		}
		return fmt.Errorf("%w; %s", err, advice)
	case history.Same:
		end = eventstore.End
	case history.Gone:
		end, err = stream.End(ctx, at)
	case history.Unknown, history.Unreached:
	}
	if err != nil {
		return fmt.Errorf("check the checkpoint: %w", err)
	}
	for _, w := range list {
		w.end = end
	}
	if slices.ContainsFunc(list, func(w *waiter) bool { return !w.isOver(at) }) {
		return fmt.Errorf("%w: it is %q; %s", subscription.ErrBeyondEnd, at, advice)
	}
	return nil
}
