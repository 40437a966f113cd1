package lease

import (
	"context"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// waitReporter keeps the log and Status up to date while an instance waits for the lease. It collects what the store
// says during one call of Acquire, and leaves it to explainWait to interpret that. It makes no request.
type waitReporter struct {
	cfg       *settings.Settings
	tracker   *progress.Tracker
	startedAt time.Time
	checked   chan error    // gets each result of checkStore, an error if the store does not answer; never closed
	changed   chan struct{} // wakes the run method after a call of recordOwner; never closed

	mu         sync.Mutex // guards the fields below
	state      leaseState
	reportedAt time.Time
	left       time.Duration
}

func newWaitReporter(cfg *settings.Settings, tracker *progress.Tracker) *waitReporter {
	now := time.Now()
	return &waitReporter{
		cfg:        cfg,
		tracker:    tracker,
		startedAt:  now,
		checked:    make(chan error),
		changed:    make(chan struct{}, 1),
		reportedAt: now,
	}
}

// recordOwner records which owner has the lease, and until when, according to the store. It wakes the run method.
func (w *waitReporter) recordOwner(owner string, until time.Time) {
	w.tracker.Problems().SetLeaseOwner(owner, until)

	w.mu.Lock()
	w.state = stateTaken
	w.reportedAt = time.Now()
	w.left = time.Until(until)
	w.mu.Unlock()

	select {
	case w.changed <- struct{}{}:
	default:
	}
}

// recordFree notes that the store has found the lease free and is trying to take it. If it is called repeatedly, we
// keep the time of the first call.
func (w *waitReporter) recordFree() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state != stateFree {
		w.state = stateFree
		w.reportedAt = time.Now()
	}
}

// sendCheckResult tells w.run, which reports why we lack the lease, whether the store is reachable (err is nil if so).
func (w *waitReporter) sendCheckResult(ctx context.Context, err error) {
	select {
	case w.checked <- err:
	case <-ctx.Done():
	}
}

func (w *waitReporter) facts(checkErr error) waitFacts {
	w.mu.Lock()
	defer w.mu.Unlock()
	return waitFacts{
		waited:   time.Since(w.startedAt),
		state:    w.state,
		age:      time.Since(w.reportedAt),
		left:     w.left,
		checkErr: checkErr,
	}
}

// run publishes why the instance is waiting, until ctx is done. It does so whenever the reason changes, and also after
// each check of the store, so that the log gets reminders. It publishes nothing before the first check.
func (w *waitReporter) run(ctx context.Context) {
	var checkErr error
	select {
	case checkErr = <-w.checked:
	case <-ctx.Done():
		return
	}

	clock := time.NewTicker(shortWait)
	defer clock.Stop()

	var previous waitReason
	isAfterCheck := true
	for ctx.Err() == nil {
		reason := explainWait(w.cfg, w.facts(checkErr))
		if isAfterCheck || reason != previous {
			w.publish(reason)
		}
		previous = reason
		isAfterCheck = false

		select {
		case checkErr = <-w.checked:
			isAfterCheck = true
		case <-w.changed:
		case <-clock.C:
		case <-ctx.Done():
		}
	}
}

// publish reports the reason for the wait as a problem of the runner, and removes the problems that it supersedes.
func (w *waitReporter) publish(reason waitReason) {
	list := w.tracker.Problems()
	if reason.err != nil {
		list.Forget(problems.LeaseTaken)
		w.tracker.RecordProblem(problems.LeaseFails, reason.err)
		return
	}

	list.Forget(problems.StoreFails)
	if reason.clearsError {
		list.Clear(problems.LeaseFails)
		list.Clear(problems.RenewFails)
		w.tracker.SetError(nil)
	}
	list.ReportWait(reason.level, reason.advice)
}
