package saga

import (
	"container/heap"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// instant is a time in Unix milliseconds, which is as exact as the times of all servers are.
type instant int64

const never instant = 0

func now() instant { return instantOf(time.Now()) }

func instantOf(t time.Time) instant { return instant(t.UnixMilli()) }

// firstInstantAfter returns the first instant at which a clock is sure to have passed due, or never if due is zero.
func firstInstantAfter(due time.Time) instant {
	if due.IsZero() {
		return never
	}
	return instantOf(due) + 1
}

func (i instant) add(d time.Duration) instant { return i + instant(d.Milliseconds()) }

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

	// wake tells the scheduler that there may be earlier work. Each change sends without blocking, and it is never closed.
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

// reset empties the timetable.
func (t *timetable) reset() {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.times = make(map[string]instant)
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
	was := t.times[key]
	if at == never {
		delete(t.times, key)
	} else {
		t.times[key] = at
	}

	l := t.looks[key]
	switch {
	case l != nil && l.isTaken: // endLook does the rest
		l.isOutdated = true
	case t.isDue(key, now):
		t.startLook(key, now)
	default:
		delete(t.looks, key)
		hasAlarm := at == was && l == nil
		if at != never && at < t.windowEnd && !hasAlarm {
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
		t.signal()
	}
}

func (t *timetable) setAlarm(key string, at instant) {
	heap.Push(&t.soon, alarm{key, at})
	if t.soon[0].at == at {
		t.signal()
	}
}

func (t *timetable) signal() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// setAfterEvent stores a time that was read after an event.
func (t *timetable) setAfterEvent(key string, at instant, event eventstore.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.set(key, at, now())
	t.changes[key] = event
	delete(t.scanned, key)
}

// merge stores the times of a record of the list, which cover the events before a checkpoint. It keeps newer ones.
func (t *timetable) merge(times map[string]instant, covered eventstore.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := now()
	for key, at := range times {
		if !ordering.After(t.changes[key], covered) {
			t.set(key, at, now)
		}
	}
}

// scan stores the time that read returns for a key, unless an event has given it a newer one meanwhile. The list gets
// each open time, because other replicas take it from there.
func (t *timetable) scan(key string, read func() (at instant, isValid bool)) {
	t.mu.Lock()
	t.scanned[key] = true
	t.mu.Unlock()

	at, isValid := read()

	t.mu.Lock()
	defer t.mu.Unlock()

	isNewest := t.scanned[key]
	delete(t.scanned, key)
	if isValid && isNewest && (at != never || t.times[key] != never) {
		t.set(key, at, now())
		t.noteChange(key, eventstore.Start)
	}
}

// noteChange records that the list may lack the time of a key. t.mu must be locked.
func (t *timetable) noteChange(key string, event eventstore.Checkpoint) {
	t.changes[key] = ordering.Later(t.changes[key], event)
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
		if isRetry || (l == nil && t.times[a.key] == a.at) {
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

// postpone lets a look run again after a pause, or at once if the aggregate has changed. A pause of 0 stands for one that
// grows with the attempts.
func (t *timetable) postpone(l *look, pause time.Duration, reason error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := now()
	l.err = reason
	if l.isOutdated {
		t.endLook(l, now)
		return
	}

	if pause == 0 {
		pause = min(roundInterval<<min(l.attempts, 16), longestRetryPause)
		l.attempts++
	}
	l.isTaken = false
	l.retryAt = now.add(pause)
	t.setAlarm(l.key, l.retryAt)
}

const longestRetryPause = 30 * time.Second

// endLook removes a taken look, or makes it ready again if the present time of its key has come. t.mu must be locked.
func (t *timetable) endLook(l *look, now instant) {
	l.isTaken = false
	l.retryAt = never
	t.set(l.key, t.times[l.key], now)
}

// takeChanges returns the keys that the list may lack. It forgets those whose events lie before a checkpoint.
func (t *timetable) takeChanges(covered eventstore.Checkpoint) []string {
	t.mu.Lock()
	defer t.mu.Unlock()

	keys := slices.Collect(maps.Keys(t.changes))
	t.dropChanges(covered)
	return keys
}

// restoreChanges undoes takeChanges after a write has failed.
func (t *timetable) restoreChanges(keys []string, covered eventstore.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, key := range keys {
		t.noteChange(key, covered)
	}
}

// forgetChanges forgets the keys whose events lie before a checkpoint.
func (t *timetable) forgetChanges(covered eventstore.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropChanges(covered)
}

// dropChanges makes a new map, because a map never gives memory back. t.mu must be locked.
func (t *timetable) dropChanges(covered eventstore.Checkpoint) {
	later := make(map[string]eventstore.Checkpoint)
	for key, event := range t.changes {
		if ordering.After(event, covered) {
			later[key] = event
		}
	}
	t.changes = later
}

// sizes returns the numbers of open times and of changes.
func (t *timetable) sizes() (open, changes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.times), len(t.changes)
}

// keys returns the keys that have a time.
func (t *timetable) keys() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.AppendSeq(make([]string, 0, len(t.times)), maps.Keys(t.times))
}

// timesOf returns the time of each key, which may be never.
func (t *timetable) timesOf(keys []string) map[string]instant {
	t.mu.Lock()
	defer t.mu.Unlock()

	times := make(map[string]instant, len(keys))
	for _, key := range keys {
		times[key] = t.times[key]
	}
	return times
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

// alarm says when something is to be done for a key.
type alarm struct {
	key string
	at  instant
}

// alarms is a heap with the earliest alarm first.
type alarms []alarm

func (h *alarms) Len() int           { return len(*h) }
func (h *alarms) Less(i, j int) bool { return (*h)[i].at < (*h)[j].at }
func (h *alarms) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *alarms) Push(a any)         { *h = append(*h, a.(alarm)) }

func (h *alarms) Pop() any {
	last := len(*h) - 1
	a := (*h)[last]
	*h = slices.Delete(*h, last, last+1)
	return a
}
