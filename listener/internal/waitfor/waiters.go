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
)

// waiter is the wait of one call for one runner. After await has added it, only the goroutine of the waiters changes it.
type waiter struct {
	event    eventinfo.Name
	created  time.Time           // of the event; zero if it was removed, until the search or the listener knows it
	position eventstore.Position // of the event; zero if the server has not told it
	isLink   bool
	removed  error // why the event could not be read; nil if it was read

	runner observe.Runner
	at     eventstore.Checkpoint // of the runner at the last look; Start if that is not known
	done   chan<- result         // the goroutine of the waiters sends once; it has room for all waiters of the call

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

type result struct {
	waiter *waiter
	err    error
}

func (w *waiter) found(place, end eventstore.Checkpoint) {
	w.place = place
	w.end = end
	w.isFound = true
}

func (w *waiter) isPassed() bool {
	return w.isFound && ordering.After(w.at, w.place)
}

// isOver reports whether the runner has passed the event, with a checkpoint that can be trusted.
func (w *waiter) isOver() bool {
	needsNoEvent := w.isFound && w.place.IsStart()
	isPassed := w.isPassed() && !w.passedBy.IsStart() && !ordering.After(w.passedBy, w.end)
	return needsNoEvent || isPassed
}

// waiters are the calls that wait for the same runners. One goroutine serves them all, so that they share their requests. The
// first call starts it, and the last one stops it.
type waiters struct {
	stop  context.CancelFunc
	ended chan struct{} // closed by the goroutine when it ends
	wake  chan struct{} // has room for one signal, which says that the goroutine must look again

	// waiting.mu guards these fields:
	calls     int
	pending   map[*waiter]struct{}                     // those without a result
	wakeAfter map[observe.Runner]eventstore.Checkpoint // only a later checkpoint is of interest, and none of a runner that is missing
	lastErr   error                                    // why the last look has failed
}

func (ws *waiters) signal() {
	select {
	case ws.wake <- struct{}{}:
	default:
	}
}

// wake makes the goroutine of the waiters look again, if the state or the checkpoint is of interest.
func (g *waiting) wake(r observe.Runner, at eventstore.Checkpoint, isNewState bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.waiters == nil {
		return
	}
	after, isAwaited := g.waiters.wakeAfter[r]
	hasPassed := isAwaited && ordering.After(at, after)
	if isNewState || hasPassed {
		g.waiters.signal()
	}
}

// await waits until the runners have passed the event of one call, and returns the waiter that has ended the wait. The error is
// errRemoved or errDoubtful if that may never happen.
func (g *waiting) await(ctx context.Context, list []*waiter) (*waiter, error) {
	done := make(chan result, len(list))
	for _, w := range list {
		w.done = done
	}
	ws := g.addCall(ctx, list)
	defer g.removeCall(ws, list)
	recheck := time.NewTicker(recheckEvery)
	defer recheck.Stop()
	pending := slices.Clone(list)
	for ctx.Err() == nil {
		select {
		case r := <-done:
			pending = slices.DeleteFunc(pending, func(w *waiter) bool { return w == r.waiter })
			if r.err != nil || len(pending) == 0 {
				return r.waiter, r.err
			}
		case <-recheck.C:
			if g.isAwaitedRemoved(ctx, pending) && len(done) == 0 {
				return nil, errRemoved
			}
		case <-ctx.Done():
		}
	}
	var err error
	for _, w := range pending {
		err = g.explain(ctx, ws, w)
		if !errors.Is(err, errkind.ErrHeld) { // ErrHeld would tell the caller that nothing else is missing
			break
		}
	}
	return nil, err
}

// explain returns the error of a context that is done, with the reason why a waiter has no result.
func (g *waiting) explain(ctx context.Context, ws *waiters, w *waiter) error {
	s, isRunning := w.runner.Tracker.Status(), w.runner.Tracker.Snapshot().IsRunning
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
	case w.runner.Settings.IsPartition() && s.State == progress.Waiting:
		return fmt.Errorf("%w; partition %d is paused or belongs to another instance", ctx.Err(), w.runner.Settings.Partition())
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

func (g *waiting) addCall(ctx context.Context, list []*waiter) *waiters {
	g.mu.Lock()
	defer g.mu.Unlock()
	ws := g.waiters
	if ws == nil {
		ws = &waiters{ended: make(chan struct{}), wake: make(chan struct{}, 1), pending: make(map[*waiter]struct{})}
		ws.wakeAfter = make(map[observe.Runner]eventstore.Checkpoint)
		ctx, ws.stop = context.WithCancel(bookkeeping.Mark(context.WithoutCancel(ctx))) // it also serves later calls
		g.waiters = ws
		go g.serveWaiters(ctx, ws)
	} else {
		ws.signal()
	}
	ws.calls++
	for _, w := range list {
		ws.pending[w] = struct{}{}
	}
	return ws
}

func (g *waiting) removeCall(ws *waiters, list []*waiter) {
	g.mu.Lock()
	for _, w := range list {
		delete(ws.pending, w)
	}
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
		clear(ws.wakeAfter)
		g.mu.Unlock()
		byRunner := make(map[observe.Runner][]*waiter)
		for _, w := range list {
			byRunner[w.runner] = append(byRunner[w.runner], w)
		}
		before := make(map[observe.Runner]eventstore.Checkpoint)
		for r := range byRunner {
			before[r] = r.Tracker.Snapshot().At.Checkpoint
		}

		var isComplete bool
		err := invoke.Callback("the store or a hook", func() (err error) { // no caller could recover from a panic in this goroutine
			isComplete, err = g.look(ctx, list, byRunner)
			return err
		})
		if !isComplete {
			setCheckpoint(list, eventstore.Start)
		}
		for r, own := range byRunner {
			g.finishWaiters(ws, r, own, err)
			now := r.Tracker.Snapshot().At.Checkpoint
			if now != before[r] { // it has moved while wakeAfter was empty
				g.wake(r, now, false)
			}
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

func setCheckpoint(list []*waiter, at eventstore.Checkpoint) {
	for _, w := range list {
		w.at = at
	}
}

// look tells the waiters the checkpoints of their runners, and searches the events that are not found yet. Unless it is complete, no
// wait may end because of those checkpoints, since the event may be held.
func (g *waiting) look(ctx context.Context, list []*waiter, byRunner map[observe.Runner][]*waiter) (isComplete bool, _ error) {
	runners := slices.Collect(maps.Keys(byRunner))
	positions, err := g.view.Locate(ctx, runners)
	if err != nil {
		return false, err
	}
	isMarkRead := make(map[history.Mark]bool)
	for i, r := range runners {
		at := positions[i].At.Checkpoint
		if at.IsEnd() { // the listener has not begun yet
			at = eventstore.Start
		}
		_, isPosition := at.Position()
		if !at.IsStart() && isPosition != (g.cfg.Stream == eventstore.AllStreams) {
			return false, fmt.Errorf("%w: the checkpoint %q does not belong to the stream %q", eventstore.ErrArgument, at, g.cfg.Stream)
		}
		setCheckpoint(byRunner[r], at)
		if !positions[i].DoubtfulMark.IsZero() {
			isMarkRead[positions[i].DoubtfulMark] = false
		}
	}
	searchErr := findPlaces(ctx, g.cfg, list, isMarkRead)
	recallDoubtful(list)
	var unchecked []*waiter
	for i, r := range runners {
		unchecked = append(unchecked, g.notePassed(byRunner[r], positions[i].DoubtfulMark)...)
	}
	historyErr := g.checkWithinStream(ctx, unchecked, isMarkRead)
	err = observe.InEach(ctx, len(runners), func(ctx context.Context, i int) error {
		return noteHeld(ctx, byRunner[runners[i]], &positions[i])
	})
	return err == nil, cmp.Or(err, searchErr, historyErr)
}

// noteHeld tells the waiters whose events the checkpoint has passed whether they are held. All of them share one read of the list.
func noteHeld(ctx context.Context, list []*waiter, position *observe.Position) error {
	var set *held.Set
	for _, w := range list {
		if !w.isOver() {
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

// finishWaiters gives their results to the waiters of a runner that have one after a look.
func (g *waiting) finishWaiters(ws *waiters, r observe.Runner, list []*waiter, err error) {
	now := r.Tracker.Snapshot()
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
			setCheckpoint(list, eventstore.Start)
		}
	}
	ws.wakeAfter[r] = eventstore.End
	for _, w := range list {
		w.awaited = g.awaitedBy(w)
		isOver := w.isOver()
		if err == nil {
			w.reason = nil
		}
		switch {
		case isOver && w.held == nil:
			w.done <- result{w, nil}
			delete(ws.pending, w)
		case final != nil:
			w.done <- result{w, final}
			delete(ws.pending, w)
		case isOver: // a retry releases the event without moving the checkpoint, which the next poll notices
			w.reason = w.held
			w.awaited = recordRef{}
		case !w.doubtUntil.IsZero() && !time.Now().Before(w.doubtUntil):
			w.done <- result{w, errDoubtful}
			delete(ws.pending, w)
		case ordering.After(ws.wakeAfter[r], w.place):
			ws.wakeAfter[r] = w.place
		}
	}
}
