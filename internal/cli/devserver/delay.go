package devserver

import (
	"slices"
	"time"
)

const (
	// maxDelay bounds the number of holds of a delay, together with maxInterval.
	maxDelay = 10 * time.Minute
	// The time between two holds is a tenth of the delay, within these limits.
	minInterval, maxInterval = 5 * time.Millisecond, 100 * time.Millisecond
)

// delay keeps the projections or the indexes behind the log. It takes a hold on each node at short intervals. A hold
// keeps back the events up to the next hold, so it is released when those have waited long enough.
//
// The zero value is no delay. Its methods must not be called concurrently.
type delay struct {
	by      time.Duration
	hold    func() (releases []func())
	holds   []hold        // the oldest first; owned by run while it runs
	stop    chan struct{} // nil unless run runs
	stopped chan struct{}
}

type hold struct {
	at       time.Time
	releases []func()
}

// set changes the delay, also for events that wait already. take takes a hold on each node that runs.
func (d *delay) set(by time.Duration, take func() (releases []func())) {
	if d.stop != nil {
		close(d.stop)
		<-d.stopped
		d.stop = nil
	}
	if d.by, d.hold = by, take; by == 0 {
		d.release(len(d.holds))
		return
	}
	d.step()
	d.stop, d.stopped = make(chan struct{}), make(chan struct{})
	go d.run()
}

// renew makes the delay apply to a node that has just started.
func (d *delay) renew() { d.set(d.by, d.hold) }

// end releases all events.
func (d *delay) end() { d.set(0, nil) }

func (d *delay) run() {
	defer close(d.stopped)
	ticker := time.NewTicker(min(max(d.by/10, minInterval), maxInterval))
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			d.step()
		case <-d.stop:
			return
		}
	}
}

func (d *delay) step() {
	releases := d.hold()
	d.holds = append(d.holds, hold{time.Now(), releases})
	due := 0
	for due+1 < len(d.holds) && time.Since(d.holds[due+1].at) >= d.by {
		due++
	}
	d.release(due)
}

// release releases the n oldest holds.
func (d *delay) release(n int) {
	for _, h := range d.holds[:n] {
		for _, release := range h.releases {
			release()
		}
	}
	d.holds = slices.Delete(d.holds, 0, n)
}
