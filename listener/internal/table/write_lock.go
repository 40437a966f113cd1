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
	// workPerPause makes a store pause for 1 ms per 4 ms of writing, so that other writers can get SQLite's only lock.
	workPerPause = 4
)

// writeLock is a mutex that queues a store's writers for SQLite's only write lock, because SQLite itself has no queue.
// It also makes them pause from time to time, so that the application can write too.
type writeLock struct {
	isLocked chan struct{} // holds a value while the mutex is locked, and guards the other fields
	since    time.Time     // when the mutex was last locked or unlocked
	// owed is the pause that we owe the application, so that it too can write to SQLite. Each of our writes adds a
	// fraction of its duration, and time without writes pays it off.
	owed time.Duration
}

func newWriteLock() *writeLock { return &writeLock{isLocked: make(chan struct{}, 1)} }

// lock acquires the mutex, or returns an error if ctx is done first. After a long stretch of writes it also sleeps
// briefly, to give the application a turn at SQLite's only write lock.
func (w *writeLock) lock(ctx context.Context) error {
	select {
	case w.isLocked <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}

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

func (w *writeLock) unlock() {
	w.owed += time.Since(w.since) / workPerPause
	w.since = time.Now()
	<-w.isLocked
}
