package lease

import (
	"context"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// waitReporter tells the user, through the log and Status, why this instance is still waiting for the lease. It never
// queries the store. It only collects what the store reports during one call of Acquire, for explainWait to interpret.
type waitReporter struct {
	cfg       *settings.Settings
	tracker   *progress.Tracker
	startedAt time.Time
	checked   chan error    // results of the store's health checks (nil means healthy); never closed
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

	wake.Up(w.changed)
}

// recordFree records that, according to the store, nobody holds the lease. It remembers when we first heard so, to tell
// how long we have been waiting for a lease that is free.
func (w *waitReporter) recordFree() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state != stateFree {
		w.state = stateFree
		w.reportedAt = time.Now()
	}
}

// sendCheckResult passes the result of a store health check to the reporting goroutine. A nil err means healthy.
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

// run keeps the log and Status up to date on why we are still waiting for the lease, until ctx is done.
func (w *waitReporter) run(ctx context.Context) {
	// Wait for the first health check of the store. Until then, we cannot tell an outage from a normal wait.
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

// publish shows in the log and in Status why we are waiting for the lease, replacing any outdated explanation.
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
