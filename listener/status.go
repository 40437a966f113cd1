package listener

import (
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// State is what a listener does at the moment. The package comment lists the states and what changes them.
type State int

// The states of a listener.
const (
	// StateIdle: Run was not called yet, or the listener is subscribing.
	StateIdle State = iota
	// StateFollowing: the listener handles events as they arrive.
	StateFollowing
	// StateRetrying: the handler or the store has failed. The listener tries again after a wait.
	StateRetrying
	// StatePaused: Pause, Patch or ReplayFailed keeps the listener from handling events.
	StatePaused
	// StateStopped: Run has returned.
	StateStopped
	// StateWaiting: the listener waits for the lease.
	StateWaiting
)

// Older names of the same constants.
const (
	// Idle is StateIdle.
	//
	// Deprecated: use StateIdle.
	Idle = StateIdle
	// Following is StateFollowing.
	//
	// Deprecated: use StateFollowing.
	Following = StateFollowing
	// Retrying is StateRetrying.
	//
	// Deprecated: use StateRetrying.
	Retrying = StateRetrying
	// Paused is StatePaused.
	//
	// Deprecated: use StatePaused.
	Paused = StatePaused
	// Stopped is StateStopped.
	//
	// Deprecated: use StateStopped.
	Stopped = StateStopped
	// Waiting is StateWaiting.
	//
	// Deprecated: use StateWaiting.
	Waiting = StateWaiting
)

// String returns the name of the constant in lower case and without its prefix: "idle".
func (s State) String() string {
	return [...]string{"idle", "following", "retrying", "paused", "stopped", "waiting"}[s]
}

// Status is what a listener does and has done.
type Status struct {
	State State
	Since time.Time // when the listener came to State; zero before the first Run
	// Checkpoint is after the last handled event, saved or not. With Config.Parallel all events before it are handled
	// too.
	Checkpoint eventstore.Checkpoint
	Handled    int64 // events, in this process; with NewTx those of committed transactions
	GivenUp    int64 // events that were skipped or parked
	Failures   int64 // failed calls of the handler; with NewTx also failed transactions
	// Lag is how many events are not handled yet. It can include events that the filter does not pick and events that were
	// deleted, until the listener has passed them. While the listener is behind, it can miss the events of the last 5 s.
	// It is -1 if it is not known: while the listener is not subscribed, and while it reads stored events of $all, whose
	// positions do not count events. For $all it counts only events in memory. Behind has a figure in these cases too.
	Lag int64
	// Behind is the age of the oldest event that is not handled yet, and 0 when the listener has caught up. If the
	// listener does not have the next event yet, it is the age of the last one. If the listener had caught up before a
	// pause or a lost connection, it is the time since then. It is 0 in the states stopped and waiting. The age of an
	// event is the difference between the clock of this machine and that of the server.
	Behind    time.Duration
	Heard     time.Time // when something was last received from the server; zero while not subscribed
	Rate      float64   // handled events per second, in the last 10 s
	LastError error     // of the handler, the store or the subscription; nil after the next event is handled
	// Problem says in a few words what keeps the listener from its work, such as "the handler fails". It is empty if
	// nothing does, and after Run has returned. The client's logger gets the same words.
	Problem      string
	ProblemSince time.Time // when Problem began; zero if there is none
	// Next is what the listener does about Problem. If it waits for the lease, it is also who has the lease and until
	// when, as far as the store knows.
	Next string
}

// Name returns the name of the listener, see Config.Name.
func (l *Listener) Name() string { return l.cfg.Name }

// Status returns the current status.
func (l *Listener) Status() Status {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.status
	s.Rate = l.rate.perSecond()
	l.describeProblem(&s)
	l.describeBacklog(&s)
	return s
}

func (l *Listener) update(f func(*Status)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changeStatus(f)
}

// changeStatus is update for a caller that has locked l.mu.
func (l *Listener) changeStatus(f func(*Status)) {
	was := l.status.State
	f(&l.status)
	if l.status.State != was {
		l.status.Since = time.Now()
		l.broadcast()
	}
	if ws := l.waiters; ws != nil && (l.status.State != was || ordering.After(l.status.Checkpoint, ws.wakeAfter)) {
		ws.signal()
	}
}

// countProgress adds events to the counters of the status. l.mu must be locked.
func (l *Listener) countProgress(p progress) {
	l.status.Handled += int64(p.handled)
	l.status.GivenUp += int64(p.givenUp)
	l.rate.add(p.handled)
}

// rate counts the handled events of each of the last seconds.
type rate struct {
	began   time.Time // when the listener first subscribed
	seconds [10]struct{ number, events int64 }
}

func (r *rate) add(events int) {
	number := int64(time.Since(r.began) / time.Second)
	s := &r.seconds[number%int64(len(r.seconds))]
	if s.number != number {
		s.number, s.events = number, 0
	}
	s.events += int64(events)
}

func (r *rate) perSecond() float64 {
	now := time.Since(r.began)
	first := max(0, int64(now/time.Second)+1-int64(len(r.seconds)))
	var events int64
	for _, s := range r.seconds {
		if s.number >= first {
			events += s.events
		}
	}
	if events == 0 || now == 0 {
		return 0
	}
	return float64(events) / (now.Seconds() - float64(first))
}
