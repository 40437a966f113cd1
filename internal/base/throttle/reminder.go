package throttle

import "time"

const (
	firstReminder   = time.Minute
	longestReminder = time.Hour
)

// Reminder decides when to log a lasting problem: immediately, after a minute, and then at intervals that double up to
// an hour. A problem that returns within a minute counts as the same one. The zero value is ready to use, but is not
// safe for concurrent use.
type Reminder struct {
	since  time.Time // of the last problem; zero if there was none
	logged time.Time
	wait   time.Duration // after logged
	over   time.Time     // when the problem was solved; zero while it exists
	isOpen bool          // the problem was logged, and its end was not logged since
}

// Due notes that the problem exists now. It reports whether it is time to log it, and since when it exists.
func (r *Reminder) Due() (due bool, since time.Time) {
	now := time.Now()
	if r.since.IsZero() || !r.over.IsZero() && now.Sub(r.over) >= firstReminder {
		*r = Reminder{since: now, logged: now, wait: firstReminder, isOpen: true}
		return true, now
	}
	r.over = time.Time{}
	if now.Sub(r.logged) < r.wait {
		return false, r.since
	}
	r.logged, r.wait, r.isOpen = now, min(2*r.wait, longestReminder), true
	return true, r.since
}

// Over notes that the problem is solved. It returns since when the problem has existed, and whether to log its end: not
// if there was none, and not if it has lasted for less than a minute.
func (r *Reminder) Over() (since time.Time, due bool) {
	if r.since.IsZero() || !r.over.IsZero() {
		return r.since, false
	}
	r.over = time.Now()
	due = r.isOpen && r.over.Sub(r.since) >= firstReminder
	r.isOpen = r.isOpen && !due
	return r.since, due
}
