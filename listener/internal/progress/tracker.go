// Package progress has what a runner publishes in memory. The packages that handle events write to its Tracker, and those that
// answer questions read it, so neither needs the other.
//
//   - A tracker never calls a handler or the store, and no runner takes its position from one.
//   - A Snapshot is from one moment. Its held events are those at its checkpoint or later, so an event that the checkpoint has
//     passed is handled, skipped or in that set.
//   - Snapshot.Changed is closed when the state changes, but not when the checkpoint moves. OnUpdate tells of both.
package progress

import (
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/listener/internal/recent"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// Tracker has the state and the progress of one runner. Its methods are safe for concurrent use.
type Tracker struct {
	cfg      *settings.Settings
	problems *problems.List
	recent   *recent.Events

	mu       sync.Mutex // guards the fields below, and is locked before that of problems
	now      Snapshot
	changed  chan struct{} // now.Changed
	onUpdate func(at eventstore.Checkpoint, isNewState bool)
	sub      settings.Source // nil while the runner is not subscribed

	since                      time.Time // when it entered its state
	lastError                  error
	handled, givenUp, failures int64
	rate                       rate
	speed                      speed
	backlog                    backlog
	trend                      []lag // of the last strainTime, while the runner has not caught up
}

// Snapshot is what other parts can observe of a runner.
type Snapshot struct {
	State State
	At    history.Point // after the last handled event
	Held  *held.Set     // never nil
	Crew  Crew

	IsRunning     bool // Run has been called, and has not returned
	IsSubscribed  bool
	HasCheckpoint bool  // it has subscribed since Run was called, so At is valid
	HasSubscribed bool  // it has subscribed at some time, so At is not just Config.From
	RunErr        error // of the last Run
	Changed       <-chan struct{}

	firstMark  history.Mark // at which the present subscription began
	connection int64        // on which it began
	measured   *Model       // since the last subscription; nil if it was not
}

// Crew is what an instance knows about all that run partitions. Only the tracker under Config.Name has it.
type Crew struct {
	IsPaused bool  // one of them has asked for it
	Reports  bool  // this one writes the reports: it is the first that has a problem, or else the first
	Handled  int64 // or given up, by all of them
}

// NewTracker returns the tracker of a runner that has not started.
func NewTracker(cfg *settings.Settings) *Tracker {
	changed := make(chan struct{})
	return &Tracker{
		cfg: cfg, problems: problems.New(cfg), recent: recent.New(cfg.Stream), changed: changed,
		now:      Snapshot{At: history.Point{Checkpoint: cfg.From}, Held: held.None, Changed: changed},
		onUpdate: func(eventstore.Checkpoint, bool) {},
	}
}

// Problems returns the problems of the runner.
func (t *Tracker) Problems() *problems.List { return t.problems }

// Recent returns the last events of the runner.
func (t *Tracker) Recent() *recent.Events { return t.recent }

// Snapshot returns the present state.
func (t *Tracker) Snapshot() Snapshot {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.now
}

// DoubtfulMark returns the mark of the checkpoint, or zero if the runner has seen its record on this connection of the client.
func (s *Snapshot) DoubtfulMark(connection int64) history.Mark {
	if s.At.Mark != s.firstMark && s.connection == connection {
		return history.Mark{}
	}
	return s.At.Mark
}

// OnUpdate sets the one function that is called after each update. It must not block or call the tracker.
func (t *Tracker) OnUpdate(f func(at eventstore.Checkpoint, isNewState bool)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.onUpdate = f
}

// update calls change with t.mu locked, and tells the observers.
func (t *Tracker) update(change func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	was := t.now.State
	change()
	isNewState := t.now.State != was
	if isNewState {
		t.since = time.Now()
		t.broadcast()
	}
	t.onUpdate(t.now.At.Checkpoint, isNewState)
}

// Wake closes Snapshot.Changed although the state is the same, for those who also wait for a pause to begin or end.
func (t *Tracker) Wake() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.broadcast()
}

func (t *Tracker) broadcast() {
	close(t.changed)
	t.changed = make(chan struct{})
	t.now.Changed = t.changed
}

// Begin is called when Run begins. A partition then waits until it is assigned to this instance.
func (t *Tracker) Begin() {
	t.mu.Lock()
	t.now.IsRunning = true
	t.now.HasCheckpoint = false
	t.problems.ForgetAll()
	t.mu.Unlock()
	if t.cfg.IsPartition() {
		t.SetState(Waiting)
	}
}

// End is called with the result of Run.
func (t *Tracker) End(err error) {
	t.update(func() {
		t.now.State = Stopped
		t.now.IsRunning = false
		t.now.RunErr = err
		if err != nil {
			t.lastError = err
		}
		t.broadcast()
	})
}

// SetState changes the state, for the transitions that no other method makes.
func (t *Tracker) SetState(s State) { t.update(func() { t.now.State = s }) }

// SetError sets or clears Status.LastError.
func (t *Tracker) SetError(err error) { t.update(func() { t.lastError = err }) }

// SetHeld replaces the held events. It must be called before the checkpoint passes a new one.
func (t *Tracker) SetHeld(set *held.Set) { t.update(func() { t.now.Held = set }) }

// SetCrew is called by the balancer after each look at the other instances.
func (t *Tracker) SetCrew(c Crew) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.now.Crew = c
}

// NoteSubscribed is called when the server has confirmed a subscription. firstMark is that of the loaded checkpoint, and connection
// is that of the client just before it subscribed.
func (t *Tracker) NoteSubscribed(sub settings.Source, at history.Point, firstMark history.Mark, connection int64) {
	t.recent.ForgetFrom(at.Checkpoint)
	t.update(func() {
		t.now.State = Following
		t.now.At = at
		t.now.firstMark = firstMark
		t.now.connection = connection
		t.now.HasCheckpoint = true
		t.now.HasSubscribed = true
		t.useSource(sub)
		t.speed.note(at.Checkpoint, sub.Stats().End)
	})
}

// NoteUnsubscribed is called before the subscription is closed.
func (t *Tracker) NoteUnsubscribed() { t.update(func() { t.useSource(nil) }) }

// MoveTo sets the checkpoint.
func (t *Tracker) MoveTo(at history.Point) { t.update(func() { t.now.At = at }) }

// Advance moves the checkpoint past some of the taken events, and counts those of them that were handled or given up.
func (t *Tracker) Advance(to history.Point, taken, handled, givenUp int) {
	t.update(func() {
		t.count(handled, givenUp, false)
		t.now.At = to
		t.backlog.taken -= taken
	})
}

// Count counts events without moving the checkpoint. othersFail says that another event is still being retried.
func (t *Tracker) Count(handled, givenUp int, othersFail bool) {
	t.update(func() { t.count(handled, givenUp, othersFail) })
}

func (t *Tracker) count(handled, givenUp int, othersFail bool) {
	t.handled += int64(handled)
	t.givenUp += int64(givenUp)
	t.rate.add(handled)
	if !othersFail {
		t.now.State = Following
		t.lastError = nil
	}
}

// CountFailure counts a failure that does not keep the runner from other events.
func (t *Tracker) CountFailure() { t.update(func() { t.failures++ }) }

// NoteProblem reports a problem, and makes its error the last one.
func (t *Tracker) NoteProblem(p problems.Kind, err error) {
	t.SetError(err)
	t.problems.Report(p, err)
}

// NoteFailure counts and reports a failed call of the handler or the store, which the runner is going to retry.
func (t *Tracker) NoteFailure(p problems.Kind, err error) {
	t.update(func() {
		t.failures++
		t.lastError = err
		if t.now.State == Following {
			t.now.State = Retrying
		}
	})
	t.problems.Report(p, err)
}

// NoteStoreWorks is called when a call of the store has succeeded after NoteFailure.
func (t *Tracker) NoteStoreWorks() {
	t.problems.Solved(problems.StoreFails)
	t.update(func() {
		t.lastError = nil
		if t.now.State == Retrying {
			t.now.State = Following
		}
	})
}
