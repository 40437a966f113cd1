package feed

import (
	"context"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// replace waits until the search index is rebuilt, switches searches to the new copy, and deletes the old one.
func (f *Feed) replace(ctx context.Context, live, next *generation) {
	select {
	case <-next.caughtUp:
	case <-ctx.Done():
		return
	}
	f.awaitServerIndex(ctx, live, next)
	if ctx.Err() != nil {
		return
	}

	// Switch searches to the new index. switchTo waits only for the events that this process has indexed. That is
	// enough, because the waits above covered everything that was indexed before this process got the lease.
	f.retry(ctx, "switch to the new generation", func() error { return f.switchTo(ctx, live, next) })
	if ctx.Err() != nil {
		return
	}

	next.isLive.Store(true)
	f.setGenerations(next, nil)
	if live != nil {
		live.stop()
		f.delete(ctx, live.number)
	}
}

// pauseTimeout limits how long updates to a search index are paused while its replacement catches up.
const pauseTimeout = 5 * time.Second

// switchTo directs searches to the newly built copy of the index.
func (f *Feed) switchTo(ctx context.Context, live, next *generation) (err error) {
	if live == nil {
		return f.index.Switch(ctx, next.number) // even with failed events, because searches have nothing to lose
	}

	// We are about to pause updates to the old search index until the new one has caught up. To keep that pause short,
	// let the new index do most of its catching up now.
	for range 3 { // more events arrive during each wait, but fewer each time
		if err := next.waitFor(ctx, live.lastSent); err != nil {
			return err
		}
	}
	if err := f.checkComplete(ctx, live, next); err != nil { // while this fails, the old index is never paused
		return err
	}

	next.isLive.Store(true)
	saveAfter := min(f.cfg.Listener.SaveAfter, pause.Longest) // keeps pauseTimeout+saveAfter from overflowing
	// An event can sit in a partly filled batch for a while before it is indexed, so add that delay to the timeout.
	limited, cancel := context.WithTimeout(ctx, pauseTimeout+saveAfter)
	defer cancel()
	defer func() {
		if err != nil {
			next.isLive.Store(false)
			_ = live.Resume(limited)
		}
	}()

	// If the old index were ahead of the new one, documents would vanish from search results when we switch. So pause
	// the old index while the new one catches up.
	if err := live.pause(limited); err != nil {
		return fmt.Errorf("pause generation %d: %w", live.number, err)
	}
	// Wait until the new index has every event that we have sent to the old one.
	if err := next.waitFor(limited, live.lastSent); err != nil {
		return fmt.Errorf("generation %d has fallen behind again: %w", next.number, err)
	}

	// The timeout above is only for the waiting, so use ctx from here on.
	if err := f.checkComplete(ctx, live, next); err != nil {
		return err
	}
	return f.index.Switch(ctx, next.number)
}

// pause returns once a generation has stopped writing. A checkpoint that cannot be saved or loaded is no error here,
// because it must not keep the generation from being replaced.
func (g *generation) pause(ctx context.Context) error {
	_, _ = g.Pause(context.WithValue(ctx, loadOnce{}, true))
	return ctx.Err()
}

// waitFor blocks until this copy of the index reflects all events before the present result of goal. It asks goal
// again while it waits, and settles for an earlier checkpoint.
func (g *generation) waitFor(ctx context.Context, goal func() eventstore.Checkpoint) error {
	for at := goal(); ; at = ordering.Earlier(at, goal()) {
		if c, err := g.Status().Checkpoint.Compare(at); err != nil || c >= 0 {
			return err
		}
		if err := pause.For(ctx, 5*time.Millisecond); err != nil {
			return err
		}
	}
}
