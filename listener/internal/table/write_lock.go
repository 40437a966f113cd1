package table

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

const (
	// pauseTime is how long the store pauses its writes to let other writers in. It is longer than the 100 ms after
	// which a writer that waits for SQLite's lock tries again.
	pauseTime = 120 * time.Millisecond
	// workPerPause is the ratio of the time that a store may spend writing to the time that it must pause.
	workPerPause = 4
)

// writeLock is a mutex that queues a store's writers for SQLite's only write lock, because SQLite itself has no queue.
// It also makes them pause from time to time, so that the application can write too.
type writeLock struct {
	isLocked chan struct{} // holds a value while the mutex is locked, and guards the other fields
	since    time.Time     // when the mutex was last locked or unlocked
	owed     time.Duration // how long the writers still have to pause for their past writes
}

func newWriteLock() *writeLock { return &writeLock{isLocked: make(chan struct{}, 1)} }

// lock locks the mutex. If the writers owe a full pause, it then pauses while it holds the mutex. If ctx is done while
// it waits or pauses, it fails and does not hold the mutex.
func (w *writeLock) lock(ctx context.Context) error {
	select {
	case w.isLocked <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}

	// The time since the last unlock counts as a pause.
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

// unlock unlocks the mutex, and adds a share of the time for which it was locked to the pause that is owed.
func (w *writeLock) unlock() {
	w.owed += time.Since(w.since) / workPerPause
	w.since = time.Now()
	<-w.isLocked
}
