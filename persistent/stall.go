package persistent

import (
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
)

// stallRecheckInterval is how often a stall is checked again, so that the log repeats its warning.
const stallRecheckInterval = 30 * time.Second

// stallWatch decides when a full window has become a stall, which is when there was no progress for Config.StallAfter.
// Progress means that a message was delivered or answered.
type stallWatch struct {
	lastProgress       time.Time
	hasUntimedProgress bool // there was progress at an unknown time, which the next check dates
	reported           bool // the stall was reported since lastProgress
}

// stallStatus is the result of a check for a stall.
type stallStatus struct {
	idle      time.Duration // the time since the last progress
	isStalled bool
	isNew     bool // this is the first check that finds the stall
}

// restart records progress, or a new membership, at the time now.
func (w *stallWatch) restart(now time.Time) {
	w.lastProgress = now
	w.reported = false
}

// recordUntimedProgress records progress without the cost of reading the clock. A stall is then found later.
func (w *stallWatch) recordUntimedProgress() { w.hasUntimedProgress = true }

// idle returns the time since the last progress. It first dates any untimed progress to now.
func (w *stallWatch) idle(now time.Time) time.Duration {
	if w.hasUntimedProgress {
		w.hasUntimedProgress = false
		w.restart(now)
	}
	return now.Sub(w.lastProgress)
}

// nextCheck returns how long to wait before a full window is checked. The result is positive.
func (w *stallWatch) nextCheck(now time.Time, stallAfter time.Duration) time.Duration {
	idle := w.idle(now)
	if w.reported {
		return stallRecheckInterval
	}
	return max(stallAfter-idle, 1)
}

// check looks for a stall, and records it as reported. isBlocked says that the server can send no more messages.
func (w *stallWatch) check(now time.Time, stallAfter time.Duration, isBlocked bool) stallStatus {
	status := stallStatus{idle: w.idle(now)}
	if !isBlocked || status.idle < stallAfter {
		return status
	}

	status.isStalled = true
	status.isNew = !w.reported
	w.reported = true
	return status
}

// recordProgress records that a message was delivered or answered. Only NoticeWindowFull needs the exact time. Without
// OnNotice a stall is just logged, and that may happen later. The caller holds mu.
func (s *Subscription) recordProgress() {
	if s.cfg.OnNotice == nil {
		s.stall.recordUntimedProgress()
		return
	}
	s.stall.restart(time.Now())
}

// reportStall checks for a stall. It sends NoticeWindowFull once, and logs for as long as the stall lasts.
func (s *Subscription) reportStall() {
	s.mu.Lock()
	hasOverflowed := s.exchange != nil && errors.Is(s.exchange.Err(), eventstore.ErrOverflow)
	status := s.stall.check(time.Now(), s.cfg.StallAfter, hasOverflowed || s.isWindowFull())
	inFlight := s.taken.count
	usesRun := s.sizing.usesRun()
	size := s.sizing.size
	s.mu.Unlock()

	if !status.isStalled {
		return
	}

	err := fmt.Errorf("no message was acked or nacked for %v, because handlers are blocked or Ack is not being called",
		status.idle.Round(time.Second))
	if !usesRun {
		err = fmt.Errorf("%w; if you collect a batch before you ack, "+
			"set Config.Window, which is %d, to at least its size",
			err, size)
	}
	if hasOverflowed {
		err = fmt.Errorf("%w; this worker has left the group until one of its handlers returns", err)
	}

	s.logProblem(Notice{Kind: NoticeWindowFull, Err: err})
	if status.isNew {
		s.notify(Notice{Kind: NoticeWindowFull, InFlight: inFlight})
	}
}
