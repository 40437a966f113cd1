package table

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

const (
	// rest is how long the store pauses its writes to let other writers in. It is longer than the 100 ms after which a
	// writer that waits for SQLite's lock tries again.
	rest = 120 * time.Millisecond
	// workPerRest is the ratio of the time that a store may spend writing to the time that it must pause.
	workPerRest = 4
)

// turns is a mutex that queues a store's writers for SQLite's only write lock, because SQLite itself has no queue. It
// also makes them pause from time to time, so that the application can write too.
type turns struct {
	isTaken chan struct{} // holds a value while the mutex is locked, and guards the other fields
	since   time.Time     // when the mutex was last locked or unlocked
	owed    time.Duration // how long the writers still have to pause for their past writes
}

func newTurns() *turns { return &turns{isTaken: make(chan struct{}, 1)} }

// take locks the mutex, and pauses first if the writers owe a full pause. It fails if ctx is done while it waits.
func (t *turns) take(ctx context.Context) error {
	select {
	case t.isTaken <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}

	// The time since the last unlock counts as a pause.
	t.owed = max(0, t.owed-time.Since(t.since))
	if t.owed >= rest {
		if err := pause.For(ctx, rest); err != nil {
			<-t.isTaken
			return err
		}
		t.owed = 0
	}

	t.since = time.Now()
	return nil
}

// end unlocks the mutex, and adds a share of the time for which it was locked to the pause that is owed.
func (t *turns) end() {
	t.owed += time.Since(t.since) / workPerRest
	t.since = time.Now()
	<-t.isTaken
}
