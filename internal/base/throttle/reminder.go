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
	since  time.Time // when the latest problem started; zero if there was none
	logged time.Time
	wait   time.Duration // how long after the last message the next reminder is due
	over   time.Time     // when the problem cleared; zero while it exists
	isOpen bool          // the problem has been logged, but its recovery has not
}

// Due records that the problem exists now. It reports whether it is time to log it, and since when it exists.
func (r *Reminder) Due() (due bool, since time.Time) {
	now := time.Now()
	hasStayedClear := !r.over.IsZero() && now.Sub(r.over) >= firstReminder
	if r.since.IsZero() || hasStayedClear {
		*r = Reminder{since: now, logged: now, wait: firstReminder, isOpen: true}
		return true, now
	}

	r.over = time.Time{}
	if now.Sub(r.logged) < r.wait {
		return false, r.since
	}
	r.logged = now
	r.wait = min(2*r.wait, longestReminder)
	r.isOpen = true
	return true, r.since
}

// Over records that the problem has cleared. It returns when the problem started, and whether to log the recovery: not
// if there was no problem, and not if it lasted for less than a minute.
func (r *Reminder) Over() (since time.Time, due bool) {
	if r.since.IsZero() || !r.over.IsZero() {
		return r.since, false
	}

	r.over = time.Now()
	due = r.isOpen && r.over.Sub(r.since) >= firstReminder
	r.isOpen = r.isOpen && !due
	return r.since, due
}
