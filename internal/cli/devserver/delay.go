package devserver

import (
	"slices"
	"time"
)

const (
	// maxDelay limits how far projections or indexes can be made to lag. A longer lag takes more memory to track.
	maxDelay = 10 * time.Minute
	// These are the shortest and the longest interval at which delayed events are released.
	minInterval, maxInterval = 5 * time.Millisecond, 100 * time.Millisecond
)

// delay makes projections or indexes lag behind the log by a fixed time.
//
// A node has no setting for that. It only offers a "hold", which keeps new events from being processed until it is
// released. So delay starts a new hold at short intervals, and releases each one when its events are old enough.
//
// The zero value is no delay. Its methods must not be called concurrently.
type delay struct {
	by      time.Duration
	hold    func() (releases []func())
	holds   []hold        // oldest first; only the background goroutine may use this while it runs
	stop    chan struct{} // closing it stops the background goroutine; nil if there is no such goroutine
	stopped chan struct{}
}

// hold is one pause of the projections or indexes. Events written after it began wait until releases are called.
type hold struct {
	at       time.Time
	releases []func()
}

// set changes how long events are delayed, including those that are already waiting. The callback take must pause the
// processing of new events on each running node, and return the functions that resume it.
func (d *delay) set(by time.Duration, take func() (releases []func())) {
	if d.stop != nil {
		close(d.stop)
		<-d.stopped
		d.stop = nil
	}

	d.by = by
	d.hold = take
	if by == 0 {
		d.release(len(d.holds))
		return
	}

	d.step()
	d.stop = make(chan struct{})
	d.stopped = make(chan struct{})
	go d.run()
}

// renew applies the current delay again. Call it after starting a server node, so that the new node lags too.
func (d *delay) renew() { d.set(d.by, d.hold) }

// remove removes the delay, and releases all events that were held back.
func (d *delay) remove() { d.set(0, nil) }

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

// step starts holding back new events, and releases the events that have been delayed long enough.
func (d *delay) step() {
	releases := d.hold()
	d.holds = append(d.holds, hold{time.Now(), releases})

	// Release an entry of d.holds only when the next entry is d.by old. Releasing it lets through all events written
	// before that next entry, and the newest of them must have waited long enough too.
	due := 0
	for due+1 < len(d.holds) && time.Since(d.holds[due+1].at) >= d.by {
		due++
	}
	d.release(due)
}

func (d *delay) release(n int) {
	for _, h := range d.holds[:n] {
		for _, release := range h.releases {
			release()
		}
	}
	d.holds = slices.Delete(d.holds, 0, n)
}
