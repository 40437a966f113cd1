package progress

import (
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/problems"
)

// State is listener.State.
type State int

// The states.
const (
	Idle State = iota
	Following
	Retrying
	Paused
	Stopped
	Waiting
)

// String implements listener.State.String.
func (s State) String() string {
	names := [...]string{"idle", "following", "retrying", "paused", "stopped", "waiting"}
	if s < 0 || int(s) >= len(names) {
		return fmt.Sprintf("State(%d)", int(s))
	}
	return names[s]
}

// Status is listener.Status, which documents its fields.
type Status struct {
	State                      State
	Since                      time.Time
	Checkpoint                 eventstore.Checkpoint
	Handled, GivenUp, Failures int64
	Lag                        int64
	Behind, Remaining          time.Duration
	Progress, Rate             float64
	Heard                      time.Time
	LastError                  error
	Problem, Next, Stuck       string
	ProblemSince               time.Time
	Held                       *held.Set // never nil
}

// Finished returns how many events were handled or given up.
func (s *Status) Finished() int64 { return s.Handled + s.GivenUp }

// Activity is a Status together with the other facts that a report needs, all from the same moment.
type Activity struct {
	Status Status
	// Passed is the point before which every event has been handled or left out. It can be far ahead of the checkpoint,
	// which moves over events that are left out only from time to time.
	Passed        eventstore.Checkpoint
	HasCheckpoint bool // the runner has subscribed since Run was called, so its checkpoint is valid
	IsSubscribed  bool
	IsLive        bool // the subscription has caught up
	IsBusy        bool // the runner is not waiting for the subscription
}

// Status returns the runner's status from memory. It makes no request.
func (t *Tracker) Status() Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.status()
}

// Activity returns the runner's activity from memory. It makes no request.
func (t *Tracker) Activity() Activity {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Activity{
		Status:        t.status(),
		Passed:        t.passed(),
		HasCheckpoint: t.now.HasCheckpoint,
		IsSubscribed:  t.sub != nil,
		IsLive:        t.sub != nil && t.sub.Stats().Live,
		IsBusy:        t.backlog.isBusy,
	}
}

// status builds the runner's current Status. t.mu must be locked.
func (t *Tracker) status() Status {
	s := Status{
		State:      t.now.State,
		Since:      t.since,
		Checkpoint: t.now.At.Checkpoint,
		Held:       t.now.Held,
		LastError:  t.lastError,
		Handled:    t.handled,
		GivenUp:    t.givenUp,
		Failures:   t.failures,
		Rate:       t.rate.perSecond(),
	}
	if t.now.IsRunning {
		first := t.problems.First()
		s.Problem = first.What
		s.ProblemSince = first.Since
		s.Next = first.Next
		s.Stuck = first.Stuck
	}
	t.describeBacklog(&s)
	s.Behind = max(s.Behind, s.disconnectedFor())
	return s
}

// disconnectedFor returns how long the event store has been unreachable, or 0. We count that time as lag, so that a
// listener does not look caught up during an outage.
func (s *Status) disconnectedFor() time.Duration {
	// Detect the outage from s.Problem, which a background check keeps current. The subscription is no help here,
	// because it may stay silent until it has reconnected.
	if s.Problem != problems.ServerFails.String() {
		return 0
	}
	return time.Since(s.ProblemSince)
}

// Sum combines the activity of this instance's partitions. head is the tracker under Config.Name. Unless all partitions
// are subscribed in this instance, the caller must complete the result with WithModelOf.
func Sum(head *Tracker, parts []*Tracker) Activity {
	own := head.Status()
	sum := Activity{
		Passed:        eventstore.End,
		HasCheckpoint: true,
		IsSubscribed:  true,
		Status: Status{
			State:        own.State,
			Since:        own.Since,
			Checkpoint:   eventstore.End,
			Progress:     1,
			Held:         held.None,
			Behind:       own.disconnectedFor(),
			LastError:    own.LastError,
			Problem:      own.Problem,
			ProblemSince: own.ProblemSince,
			Next:         own.Next,
		},
	}
	if own.State == Waiting && head.Snapshot().Instances.IsPaused {
		sum.Status.State = Paused
	}

	var sets []*held.Set
	isEndless := false // some partition is behind and not catching up, so we cannot estimate the remaining time
	for _, part := range parts {
		a := part.Activity()
		if !a.IsSubscribed { // ignore the lag of a partition that we do not run, as we cannot see its progress
			a.Status.Behind = 0
		}
		sum.Status.add(&a.Status)
		sum.Passed = ordering.Earlier(sum.Passed, a.Passed)
		sum.IsSubscribed = sum.IsSubscribed && a.IsSubscribed
		sets = append(sets, a.Status.Held)
		if a.Status.Remaining == 0 && part.IsBehind() {
			isEndless = true
		}
	}

	if isEndless {
		sum.Status.Remaining = 0
	}
	if sum.IsSubscribed {
		sum.Status.Held = held.Union(sets)
	}
	return sum
}

// WithModelOf returns a with the read model's progress and held events taken from head, which measures all partitions.
func (a Activity) WithModelOf(head *Tracker) Activity {
	measured := head.Activity()
	a.Passed = measured.Passed
	a.Status.Checkpoint = measured.Status.Checkpoint
	a.Status.Behind = measured.Status.Behind
	a.Status.Progress = measured.Status.Progress
	a.Status.Remaining = measured.Status.Remaining
	a.Status.Held = measured.Status.Held
	return a
}

func (s *Status) add(p *Status) {
	s.Handled += p.Handled
	s.GivenUp += p.GivenUp
	s.Failures += p.Failures
	s.Rate += p.Rate

	s.Checkpoint = ordering.Earlier(s.Checkpoint, p.Checkpoint)
	s.Progress = min(s.Progress, p.Progress)
	s.Behind = max(s.Behind, p.Behind)
	s.Remaining = max(s.Remaining, p.Remaining)
	if min(s.Lag, p.Lag) < 0 {
		s.Lag = -1
	} else {
		s.Lag = max(s.Lag, p.Lag)
	}
	if p.Heard.After(s.Heard) {
		s.Heard = p.Heard
	}

	if s.State == Following && p.State == Retrying {
		s.State = p.State
		s.Since = p.Since
	}
	// Only one problem can be shown. Keep the first, unless it merely says that some events are waiting for a retry.
	isMild := s.Problem == "" || s.Problem == problems.EventsHeld.String()
	if isMild && p.Problem != "" {
		s.Problem = p.Problem
		s.ProblemSince = p.ProblemSince
		s.Next = p.Next
		s.Stuck = p.Stuck
		s.LastError = p.LastError
	}
}
