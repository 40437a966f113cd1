package saga

import (
	"container/heap"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/base/wake"
)

const (
	// window is how far ahead the heap reaches. To keep all times in it would take a third more memory.
	window = time.Minute
	// overdueAfter is how long a deadline may be due before it counts as overdue.
	overdueAfter = time.Second
)

// timetable has the times of one deadline in this replica, by the keys of the aggregates. It makes no request, and is
// safe for concurrent use.
type timetable struct {
	mu    sync.Mutex
	times map[string]instant
	looks map[string]*look // for the times that have come
	ready []*look          // the looks that wait for the scheduler

	soon      alarms  // the times before windowEnd, and the retries of looks; an alarm can be outdated
	windowEnd instant // when soon must be refilled

	// changes has the keys that the stored list may lack, each with the checkpoint after its last event.
	changes map[string]eventstore.Checkpoint
	// scanned has the keys that the scan is reading, unless they have since got a newer time.
	scanned map[string]bool

	// wake tells the scheduler that there may be earlier work. Each change sends without blocking, and it is never
	// closed.
	wake chan struct{}
}

// look is the work on an aggregate whose time has come.
type look struct {
	key   string
	since instant // when the time came, or when we learned of it if that was later

	isTaken    bool    // it is ready or running
	isOutdated bool    // the aggregate has got a new time since the scheduler took the look
	retryAt    instant // unless it is taken
	attempts   int
	err        error
}

// task is a look as the scheduler gets it.
type task struct {
	*look // only its key may be read without the lock

	at      instant
	isRetry bool
}

// reset empties the timetable, and makes room for a number of times.
func (t *timetable) reset(room int) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.times = make(map[string]instant, room)
	t.looks = make(map[string]*look)
	t.ready = nil
	t.soon = nil
	t.windowEnd = never
	t.changes = make(map[string]eventstore.Checkpoint)
	t.scanned = make(map[string]bool)
	if t.wake == nil {
		t.wake = make(chan struct{}, 1)
	}
}

// set replaces the time of a key. t.mu must be locked.
func (t *timetable) set(key string, at, now instant) {
	isSoon := at != never && at < t.windowEnd
	hadAlarm := isSoon && t.times[key] == at
	if at == never {
		delete(t.times, key)
	} else {
		t.times[key] = at
	}

	l := t.looks[key]
	switch {
	case l != nil && l.isTaken: // endLook does the rest
		l.isOutdated = true
	case at != never && at <= now:
		t.startLook(key, now)
	default:
		delete(t.looks, key)
		lacksAlarm := !hadAlarm || l != nil
		if isSoon && lacksAlarm {
			t.setAlarm(key, at)
		}
	}
}

// startLook makes the look of a key ready, unless it is taken already. t.mu must be locked.
func (t *timetable) startLook(key string, since instant) {
	l := t.looks[key]
	if l == nil {
		l = &look{key: key, since: since}
		t.looks[key] = l
	}

	if !l.isTaken {
		l.isTaken = true
		t.ready = append(t.ready, l)
		wake.Up(t.wake)
	}
}

func (t *timetable) setAlarm(key string, at instant) {
	heap.Push(&t.soon, alarm{key, at})
	if t.soon[0].at == at {
		wake.Up(t.wake)
	}
}

// advance starts the looks whose time has come. t.mu must be locked.
func (t *timetable) advance(now instant) {
	if now >= t.windowEnd {
		t.refill(now.add(window))
	}

	for len(t.soon) > 0 && t.soon[0].at <= now {
		a := heap.Pop(&t.soon).(alarm)
		l := t.looks[a.key]
		isRetry := l != nil && l.retryAt == a.at
		isFirstLook := l == nil && t.times[a.key] == a.at
		if isRetry || isFirstLook {
			t.startLook(a.key, a.at)
		}
	}
}

// refill adds the times of the next window to the heap. t.mu must be locked.
func (t *timetable) refill(end instant) {
	for key, at := range t.times {
		if t.windowEnd <= at && at < end {
			t.soon = append(t.soon, alarm{key, at})
		}
	}

	heap.Init(&t.soon)
	t.windowEnd = end
}

// take returns the looks that are ready. If there are none, next says when to ask again, unless t.wake says so earlier.
func (t *timetable) take() (tasks []task, next instant) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := now()
	t.advance(now)
	for _, l := range t.ready {
		l.isOutdated = false
		if t.isDue(l.key, now) {
			tasks = append(tasks, task{look: l, at: t.times[l.key], isRetry: l.err != nil})
		} else {
			t.endLook(l, now)
		}
	}
	t.ready = nil

	if len(t.soon) > 0 {
		return tasks, min(t.soon[0].at, t.windowEnd)
	}
	return tasks, t.windowEnd
}

// dropUnlessDue ends a look that has not started, if its key no longer has a time that has come.
func (t *timetable) dropUnlessDue(l *look) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := now()
	if t.isDue(l.key, now) {
		return false
	}
	t.endLook(l, now)
	return true
}

// isDue reports whether the time of a key has come. t.mu must be locked.
func (t *timetable) isDue(key string, now instant) bool {
	at := t.times[key]
	return at != never && at <= now
}

// finish stores the time that a look has found, which is never if the deadline was decided or has gone.
func (t *timetable) finish(l *look, at instant) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := now()
	if !l.isOutdated {
		t.set(l.key, at, now)
		t.noteChange(l.key, eventstore.Start)
	}

	l.attempts = 0
	l.err = nil
	t.endLook(l, now)
}

// postpone lets a look run again after a pause that doubles up to longest, or at once if the aggregate has changed.
// With many looks the pause can be longer, so that there are about a thousand retries a second.
func (t *timetable) postpone(l *look, longest time.Duration, reason error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	longest = max(longest, time.Duration(len(t.looks))*time.Millisecond)
	pause := min(roundInterval<<min(l.attempts, 20), longest)
	l.attempts++
	t.retry(l, now().add(pause), reason)
}

// postponeUntil is like postpone, with the time of the next look.
func (t *timetable) postponeUntil(l *look, at instant, reason error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.retry(l, at, reason)
}

// retry sets the alarm of a taken look. t.mu must be locked.
func (t *timetable) retry(l *look, at instant, reason error) {
	l.err = reason
	if l.isOutdated {
		t.endLook(l, now())
		return
	}

	l.isTaken = false
	l.retryAt = at
	t.setAlarm(l.key, at)
}

// endLook removes a taken look, or makes it ready again if the present time of its key has come. t.mu must be locked.
func (t *timetable) endLook(l *look, now instant) {
	l.isTaken = false
	l.retryAt = never
	t.set(l.key, t.times[l.key], now)
}

// counts describes a timetable.
type counts struct {
	checkpoints.Deadlines
	failures map[string]error // by key
}

func (t *timetable) count() (c counts) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := now()
	t.advance(now)
	c.Open = len(t.times)
	c.failures = make(map[string]error)

	for key, l := range t.looks {
		if !t.isDue(key, now) || l.since.add(overdueAfter) >= now {
			continue
		}

		c.Overdue++
		if l.err != nil {
			c.failures[key] = l.err
		}
	}

	c.Failing = len(c.failures)
	return c
}

// anyDue returns a key whose time has come, if there is one, and the error of its last look.
func (t *timetable) anyDue() (key string, isDue bool, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := now()
	t.advance(now)
	if len(t.soon) > 0 && t.soon[0].at == now+1 { // it lies within this millisecond, so it may have passed already
		return t.soon[0].key, true, nil
	}

	for key, l := range t.looks {
		return key, true, l.err
	}
	return "", false, nil
}
