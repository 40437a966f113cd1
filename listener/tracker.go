package listener

import (
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
)

// tracker has the state and the progress of a listener. The parts that do the work report to it, and Status, Pause and
// WaitFor observe it. Its methods are safe for concurrent use.
type tracker struct {
	*settings
	problems *problems
	onUpdate func(at eventstore.Checkpoint, isNewState bool) // set before the first update; called with mu locked

	mu      sync.Mutex // guards the fields below
	now     snapshot
	rate    rate
	speed   speed
	backlog backlog
	sub     source // nil when the listener is not subscribed
}

// snapshot is what other parts can observe of a listener.
type snapshot struct {
	status        Status       // without the figures and the problem, which tracker.report adds
	mark          history.Mark // of status.Checkpoint
	held          *heldSet     // at status.Checkpoint or later; never nil
	origin        origin       // of the current subscription
	isRunning     bool
	isSubscribed  bool
	hasCheckpoint bool          // the current run has subscribed, and Status.Checkpoint is valid
	hasSubscribed bool          // a run has subscribed, so that Status.Checkpoint is not Config.From by default
	measured      *readModel    // by Status since the last subscription; nil if it was not
	runErr        error         // of the last run
	changed       chan struct{} // closed at the next change that a method may wait for
}

// origin is where the current subscription of a listener began.
type origin struct {
	mark       history.Mark
	connection int64
}

// doubtfulMark returns the mark of Status.Checkpoint, or zero if the listener has seen its record on this connection.
func (s *snapshot) doubtfulMark(connection int64) history.Mark {
	if s.mark != s.origin.mark && s.origin.connection == connection {
		return history.Mark{}
	}
	return s.mark
}

// readModel returns the last state of the read model that this instance knows, or nil.
func (s *snapshot) readModel() *readModel {
	if s.measured != nil || !s.hasSubscribed {
		return s.measured
	}
	return &readModel{at: history.Point{Checkpoint: s.status.Checkpoint, Mark: s.mark}, held: s.held}
}

func (t *tracker) snapshot() snapshot {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.now
}

// report returns the result of Listener.Status.
func (t *tracker) report() Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.fullStatus()
}

// fullStatus is report for a caller that has locked t.mu.
func (t *tracker) fullStatus() Status {
	s := t.now.status
	s.Rate = t.rate.perSecond()
	if t.now.isRunning {
		t.problems.describe(&s)
	}
	t.describeBacklog(&s)
	return s
}

// update calls f with t.mu locked, and tells the observers.
func (t *tracker) update(f func(*Status)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := &t.now.status
	was := s.State
	f(s)
	if s.State != was {
		s.Since = time.Now()
		t.now.broadcast()
	}
	t.onUpdate(s.Checkpoint, s.State != was)
}

// broadcast wakes those who wait for snapshot.changed.
func (t *tracker) broadcast() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.now.broadcast()
}

func (s *snapshot) broadcast() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// begin is called when Run begins.
func (t *tracker) begin() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.now.isRunning, t.now.hasCheckpoint = true, false
	t.problems.forgetAll()
}

// end is called with the result of Run.
func (t *tracker) end(err error) {
	t.update(func(s *Status) {
		s.State, t.now.isRunning, t.now.runErr = StateStopped, false, err
		if err != nil {
			s.LastError = err
		}
		t.now.broadcast()
	})
}

// noteWaiting is called before the lease is acquired.
func (t *tracker) noteWaiting() { t.update(func(s *Status) { s.State = StateWaiting }) }

func (t *tracker) noteSubscribed(sub source, began origin, at history.Point) {
	t.update(func(s *Status) {
		s.State, s.Checkpoint, t.now.mark = StateFollowing, at.Checkpoint, at.Mark
		t.now.origin, t.now.hasCheckpoint, t.now.hasSubscribed = began, true, true
		t.useSource(sub)
		t.speed.note(at.Checkpoint)
	})
}

func (t *tracker) noteUnsubscribed() { t.update(func(*Status) { t.useSource(nil) }) }

// noteHeld replaces the held events.
func (t *tracker) noteHeld(set *heldSet) {
	t.update(func(s *Status) { t.now.held, s.Held = set, set.summary })
}

// moveTo sets the checkpoint.
func (t *tracker) moveTo(at history.Point) {
	t.update(func(s *Status) { s.Checkpoint, t.now.mark = at.Checkpoint, at.Mark })
}

// advance counts a step that had this many of the taken events, and moves the checkpoint past them.
func (t *tracker) advance(p progress, events int) {
	t.update(func(s *Status) {
		t.count(p, false)
		s.Checkpoint, t.now.mark = p.point.Checkpoint, p.point.Mark
		t.backlog.taken -= events
	})
}

// countStep counts a step without moving the checkpoint. othersFail says that another event is being retried.
func (t *tracker) countStep(p progress, othersFail bool) {
	t.update(func(*Status) { t.count(p, othersFail) })
}

// count is countStep within update.
func (t *tracker) count(p progress, othersFail bool) {
	s := &t.now.status
	s.Handled += int64(p.handled)
	s.GivenUp += int64(p.givenUp)
	t.rate.add(p.handled)
	if !othersFail {
		s.State, s.LastError = StateFollowing, nil
	}
}

func (t *tracker) setError(err error) { t.update(func(s *Status) { s.LastError = err }) }

// noteProblem reports a problem, and makes its error the last one.
func (t *tracker) noteProblem(p problem, err error) {
	t.setError(err)
	t.problems.report(p, err)
}

// noteFailure counts and reports a failed call of the handler or the store.
func (t *tracker) noteFailure(p problem, err error) {
	t.update(func(s *Status) {
		s.Failures, s.LastError = s.Failures+1, err
		if s.State == StateFollowing {
			s.State = StateRetrying
		}
	})
	t.problems.report(p, err)
}

func (t *tracker) noteEmptyStream(err error) {
	t.update(func(s *Status) {
		s.LastError = err
		t.problems.noteEmptyStream(err)
	})
}
