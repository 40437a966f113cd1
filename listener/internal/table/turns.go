package table

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

const (
	// rest is longer than the 100 ms after which a writer that waits for SQLite tries again.
	rest = 120 * time.Millisecond
	// workPerRest is how many times as long as it rests a store may write.
	workPerRest = 4
)

// turns shares SQLite's only write lock, for which SQLite itself has no queue. The writers of a store take turns, and rest
// from time to time so that the application can write too.
type turns struct {
	isTaken chan struct{} // holds a value during a turn, and guards the other fields
	since   time.Time     // when the last turn began or ended
	owed    time.Duration // the rest that the writers have not taken yet
}

func newTurns() *turns { return &turns{isTaken: make(chan struct{}, 1)} }

func (t *turns) take(ctx context.Context) error {
	select {
	case t.isTaken <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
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

func (t *turns) end() {
	t.owed += time.Since(t.since) / workPerRest
	t.since = time.Now()
	<-t.isTaken
}
