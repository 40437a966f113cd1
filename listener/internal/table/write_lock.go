package table

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

const (
	// pauseTime is how long the store pauses its writes to let other writers in. A writer that waits for SQLite's lock
	// sleeps up to 100 ms between tries, so the pause must be longer than that.
	pauseTime = 120 * time.Millisecond
	// workPerPause is the ratio of the time that a store may spend writing to the time that it must pause.
	workPerPause = 4
)

// writeLock is a mutex that queues a store's writers for SQLite's only write lock, because SQLite itself has no queue.
// It also makes them pause from time to time, so that the application can write too.
type writeLock struct {
	isLocked chan struct{} // holds a value while the mutex is locked, and guards the other fields
	since    time.Time     // when the mutex was last locked or unlocked
	// owed is how long we still have to leave SQLite's write lock free for the application. Each of our writes adds a
	// fraction of its duration, and time without writes reduces it.
	owed time.Duration
}

func newWriteLock() *writeLock { return &writeLock{isLocked: make(chan struct{}, 1)} }

// lock locks the mutex. If the store has been writing with too few breaks, lock then sleeps with the mutex held. That
// stops all our writers, so the application gets a turn at SQLite's write lock. If ctx is done while lock waits or
// sleeps, it fails and does not hold the mutex.
func (w *writeLock) lock(ctx context.Context) error {
	select {
	case w.isLocked <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}

	// SQLite allows one writer at a time, so we take breaks to let the application write. w.owed is how much break time
	// is due, and idle time since our last write counts toward it. Sleep only once a full pause is due.
	w.owed = max(0, w.owed-time.Since(w.since))
	if w.owed >= pauseTime {
		if err := pause.For(ctx, pauseTime); err != nil {
			<-w.isLocked
			return err
		}
		w.owed = 0
	}

	w.since = time.Now()
	return nil
}

// unlock unlocks the mutex. While we held it, our writes kept the application from writing to SQLite. To make up for
// that, we add a fraction of that time to the break that a later call to lock will take.
func (w *writeLock) unlock() {
	w.owed += time.Since(w.since) / workPerPause
	w.since = time.Now()
	<-w.isLocked
}
