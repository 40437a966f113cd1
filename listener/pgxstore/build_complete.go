package pgxstore

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/sqlerr"
	"github.com/goeventstore/eventstore/internal/base/oneline"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/timing"
	"github.com/goeventstore/eventstore/subscription"
)

// This file decides whether a build has all events. A removal is permanent, so if no event is missing after the build
// has caught up, none was missing while it was filled. The build is then complete for good. The same check before the
// first event only saves filling a build in vain.

// claimTime is how long the other processes leave that check to the one that has claimed it, unless it renews its
// claim. A claim only saves work, so nothing goes wrong if two processes check at once.
const claimTime = 5 * time.Second

// checkingFirst returns an OnInit that makes the checks for a start, and then calls that of the program, which may be
// nil.
func (b *build) checkingFirst(store listener.Store, own func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		err := b.checkStart(ctx, store)
		switch {
		case isFinal(err):
			return err
		case err != nil:
			return fmt.Errorf("%w: %w", listener.ErrStoreUnavailable, err) // so that the listener tries again
		case own != nil:
			return own(ctx)
		}
		return nil
	}
}

func (b *build) checkStart(ctx context.Context, store listener.Store) error {
	if err := b.checkOrigin(ctx); err != nil {
		return err
	}
	if _, err := store.Load(ctx, b.schema); !errors.Is(err, listener.ErrNoCheckpoint) {
		return err
	}
	if isComplete, err := b.wasCompleted(ctx); isComplete || err != nil {
		return err
	}
	return b.checkEvents(ctx)
}

// isFinal reports whether an error of a check would stay the same in a retry.
func isFinal(err error) bool {
	return errkind.IsPermanent(err) || sqlerr.IsDenied(err) || errors.Is(err, subscription.ErrTruncated)
}

// refuse records why the build must never be served, and returns that error.
func (b *build) refuse(err error) error {
	b.refusal.Store(&err)
	return err
}

func (b *build) refused() error {
	if err := b.refusal.Load(); err != nil {
		return *err
	}
	return nil
}

// complete returns nil once the build is known to lack no event. Call it only after the build has caught up. It makes
// the check itself unless another process is making it, or this one cannot record the result.
func (b *build) complete(ctx context.Context) error {
	if err := b.checkOrigin(ctx); err != nil {
		return err
	}

	polls := pause.Doubling(timing.FirstPoll, timing.LastPoll)
	for {
		if isComplete, err := b.wasCompleted(ctx); isComplete || err != nil {
			return err
		}

		isClaimed, err := b.claim(ctx, `claimed_until < now()`)
		switch {
		case err != nil:
			return err
		case isClaimed:
			return b.checkAsClaimed(ctx)
		}

		if err := pause.Next(ctx, polls); err != nil {
			return fmt.Errorf("wait until another process has checked that the build lacks no event: %w", err)
		}
	}
}

// wasCompleted reports whether any process has found the build complete.
func (b *build) wasCompleted(ctx context.Context) (isComplete bool, err error) {
	if b.isComplete.Load() {
		return true, nil
	}
	if err := b.readRow(ctx, "is_complete", &isComplete); err != nil {
		return false, err
	}
	if !isComplete {
		return false, b.refused()
	}

	b.isComplete.Store(true)
	return true, nil
}

func (b *build) claim(ctx context.Context, condition string) (isClaimed bool, _ error) {
	return b.update(ctx, `claimed_until = now() + $2::bigint * interval '1 ms'`, `NOT is_complete AND `+condition, claimTime.Milliseconds())
}

// checkAsClaimed makes the check while it renews its claim, and records a success.
func (b *build) checkAsClaimed(ctx context.Context) error {
	stop := parallel.Start(ctx, func(renewing context.Context) {
		for pause.For(renewing, claimTime/3) == nil {
			_, _ = b.claim(ctx, `true`) // after a failure, another process may check too
		}
	})
	defer stop()

	if err := b.checkEvents(ctx); err != nil {
		return err
	}
	if _, err := b.update(ctx, `is_complete = true`, `true`); err != nil {
		return err
	}
	b.isComplete.Store(true)
	return nil
}

// checkEvents fails if a scavenge has removed an event of the build's categories. The events of a stream have
// consecutive numbers, and a scavenge keeps the last one or a tombstone, so a removal leaves a gap.
func (b *build) checkEvents(ctx context.Context) error {
	if b.allowTruncated {
		return nil
	}
	b.log.InfoContext(ctx, "checking that no event of a read model was removed", slog.String("model", b.model.name))

	prefixes := make([]string, len(b.model.categories)) // Category would hide links and tombstones, which have numbers too
	for i, category := range b.model.categories {
		prefixes[i] = category + "-"
	}
	seed := maphash.MakeSeed()
	nextNumbers := make(map[uint64]int64) // by the hash of the stream's name, to save memory

	for resolved, err := range b.client.ReadAll(ctx, eventstore.Start, eventstore.StreamPrefix(prefixes...), eventstore.Borrowed(), b.call) {
		if err != nil {
			return fmt.Errorf("check that no event was removed: %w", err)
		}

		e := resolved.Original()
		key := maphash.String(seed, e.Stream)
		next := nextNumbers[key]
		switch {
		case e.Type == "$streamDeleted" && next > 0: // a tombstone has the highest number, and the events are still there
		case e.Number > next:
			return b.refuse(fmt.Errorf("%w: a scavenge has removed event %d@%s, which a new build of the model %q would lack; "+
				"set Config.AllowTruncated if its rows are right without such events",
				subscription.ErrTruncated, next, oneline.Name(e.Stream), b.model.name))
		case e.Number == next:
			nextNumbers[key] = next + 1
		}
	}
	return nil
}
