package saga

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
)

// scan asks each aggregate of a category for its time, because the stored list comes from other code or does not exist.
type scan struct {
	deadline *deadline
	until    eventstore.Checkpoint // the follower has the later events
	seen     map[string]bool       // spares reading an aggregate for each of its events

	// reached says that all aggregates with an event before it were read. It is nil once the scan has finished.
	reached atomic.Pointer[eventstore.Checkpoint]
	stop    func() // waits for the scan to end
}

// maxSeen limits the memory of a scan. Beyond it, the scan reads some aggregates more than once.
const maxSeen = 500_000

// startScan reads the aggregates with an event between two checkpoints in the background, and calls onFinish.
func startScan(ctx context.Context, d *deadline, from, until eventstore.Checkpoint, onFinish func()) *scan {
	s := &scan{deadline: d, until: until, seen: make(map[string]bool)}
	s.reached.Store(&from)

	s.stop = parallel.Start(ctx, func(ctx context.Context) {
		s.run(ctx)
		onFinish()
	})
	return s
}

// run tries until it has finished or ctx is done. The follower reads the same log, and ends Run if that is denied.
func (s *scan) run(ctx context.Context) {
	saga := s.deadline.saga
	startedAt := time.Now()
	backoff := pause.Doubling(100*time.Millisecond, 30*time.Second)
	var failing throttle.Reminder

	for {
		err := s.readRest(ctx)
		if err == nil {
			break
		}

		saga.warnOfFailure(ctx, &failing, "read the aggregates of a deadline", err)
		if pause.For(ctx, backoff.NextBackOff()) != nil {
			return
		}
	}

	s.reached.Store(nil)
	saga.logger().InfoContext(ctx, "a saga has read the aggregates of a deadline for this build",
		slog.String("deadline", s.deadline.fullName), slog.Duration("took", time.Since(startedAt)))
}

func (s *scan) readRest(ctx context.Context) error {
	d := s.deadline
	for page, err := range d.saga.server.pages(ctx, *s.reached.Load(), s.until, d.filter()) {
		if err != nil {
			return err
		}

		if err := parallel.Each(ctx, workers, s.newKeys(page.Events), s.readOne); err != nil {
			return err
		}
		s.reached.Store(new(page.Next))
	}
	return nil
}

func (s *scan) newKeys(events []eventstore.ResolvedEvent) (keys []string) {
	if len(s.seen) > maxSeen {
		clear(s.seen)
	}

	for i := range events {
		if key := keyOf(&events[i]); !s.seen[key] {
			s.seen[key] = true
			keys = append(keys, key)
		}
	}
	return keys
}

// readOne fails only if ctx is done.
func (s *scan) readOne(ctx context.Context, key string) error {
	s.deadline.times.scan(key, func() (instant, bool) {
		return s.deadline.timeOf(ctx, key, -1), ctx.Err() == nil
	})
	return ctx.Err()
}
