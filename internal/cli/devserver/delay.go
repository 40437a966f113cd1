package devserver

import (
	"slices"
	"time"
)

const (
	// maxDelay is the longest delay that can be requested. A delay's memory use grows with its length.
	maxDelay = 10 * time.Minute
	// A delay's timer ticks every tenth of the delay, but no faster or slower than these limits.
	minInterval, maxInterval = 5 * time.Millisecond, 100 * time.Millisecond
)

// delay makes projections or indexes lag behind the log by a fixed time.
//
// A node can only hold back new events until the hold is released. To turn that into a steady lag, delay takes a new
// hold at short intervals, and releases each hold once its events are old enough.
//
// The zero value is no delay. Its methods must not be called concurrently.
type delay struct {
	by      time.Duration
	hold    func() (releases []func())
	holds   []hold        // the active holds, oldest first; the background goroutine owns them while it runs
	stop    chan struct{} // closing it stops the background goroutine; nil if there is no such goroutine
	stopped chan struct{}
}

// hold keeps the nodes from projecting or indexing newer events, until its release functions are called.
type hold struct {
	at       time.Time
	releases []func()
}

// set changes the length of the delay, including for events that are already held back. take must hold back new events
// on each running node, and return the functions that release them.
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

// renew makes the delay apply to a node that has just started.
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

	// A hold covers the events written until the next hold was taken, so its age is measured from that later time.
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
