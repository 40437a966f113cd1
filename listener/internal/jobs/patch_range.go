package jobs

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// This file reads the old events that Listener.RunPatch reprocesses. The main risk is to miss the newest of them,
// because we may be reading from an index or a replica that lags behind.

// readRange yields the events from the start of the given range on. It can overshoot the end, so the caller must check
// each event's position.
func (p *patch) readRange(ctx context.Context, from, until eventstore.Checkpoint) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for e, err := range p.readUntil(ctx, from, until, p.cfg.PageOptions()) {
			switch {
			// Treat a missing stream as empty. The global log, $all, cannot be missing. There, this error means that
			// the filter names a server-side index that does not exist, which the caller needs to know.
			case errors.Is(err, eventstore.ErrStreamNotFound) && p.cfg.Stream != eventstore.AllStreams:
				return
			case err == nil && ctx.Err() != nil: // even after cancellation, a read yields the events it has buffered
				yield(eventstore.ResolvedEvent{}, pause.ContextError(ctx, nil))
				return
			case !yield(e, err):
				return
			}
		}
	}
}

// readUntil reads the events between two positions. It may read them through a server-side index, which can lack the
// newest events. So after the last indexed event, it checks the server's main log for more.
func (p *patch) readUntil(
	ctx context.Context, from, until eventstore.Checkpoint, opts []eventstore.ReadOption,
) iter.Seq2[eventstore.ResolvedEvent, error] {
	events := p.cfg.Client.ReadStream(ctx, p.cfg.Stream, from, opts...)
	x := p.cfg.Index()
	if x.Name == "" {
		return events
	}

	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		at := from
		for e, err := range events {
			if !yield(e, err) || err != nil {
				return
			}
			at = e.Checkpoint()
		}

		// An index is built in log order, so any events that it lacks come after the last one that we read from it.
		if !x.IsUserDefined() {
			x.InLog(ctx, p.cfg.Client, at, until, p.cfg.ReadOptions()...)(yield)
			return
		}
		// Fail if the range has events that are newer than the index. We cannot evaluate a user-defined index
		// ourselves, so we cannot tell whether those events belong in the result.
		err := p.checkNoneUnindexed(ctx, at, until)
		if err != nil {
			yield(eventstore.ResolvedEvent{}, err)
		}
	}
}

// endOfPatch returns the position of the newest event that the listener can read. That is the end of its stream or, if
// it reads through a user-defined index, the end of that index.
func (p *patch) endOfPatch(ctx context.Context) (eventstore.Checkpoint, error) {
	if !p.cfg.Index().IsUserDefined() {
		return p.cfg.EndOf(ctx, p.cfg.Stream)
	}

	for e, err := range p.cfg.Client.ReadAll(ctx, eventstore.End,
		p.cfg.Call(), *p.cfg.Filter, eventstore.Backward(), eventstore.Limit(1)) {
		if err != nil {
			return eventstore.Start, err
		}
		return e.Checkpoint(), nil
	}
	return eventstore.Start, nil
}

// checkPatchable returns an error if reading the given range could silently miss events. That happens when we read
// through a user-defined index that the server has not yet brought up to date.
func (p *patch) checkPatchable(ctx context.Context, from, until eventstore.Checkpoint) error {
	if !p.cfg.Index().IsUserDefined() {
		return nil
	}
	end, err := p.endOfPatch(ctx)
	if err != nil {
		return err
	}
	if ordering.After(from, end) {
		end = from
	}
	return p.checkNoneUnindexed(ctx, end, until)
}

// checkNoneUnindexed returns an error if the given range has events that the server may yet index. It treats
// every event in the range as unindexed, so from must be at or after the index's last entry.
func (p *patch) checkNoneUnindexed(ctx context.Context, from, until eventstore.Checkpoint) error {
	x := p.cfg.Index()
	for e, err := range x.InLog(ctx, p.cfg.Client, from, until, p.cfg.ReadOptions()...) {
		if err != nil {
			return err
		}
		// The server may yet add this event to the index. Fail, so that we do not silently miss it.
		return fmt.Errorf("the patch ends %v, but the index %q has no event at or after %v and may be lagging behind the log; "+
			"retry when the index has a later event, or set Until to End to patch only the indexed events", until, x.Name, e.Position)
	}
	return nil
}

// awaitFollower waits until the replica that we read from has caught up with the given checkpoint. Otherwise we would
// mistake the end of its data for the end of the stream, and report success too early.
func (p *patch) awaitFollower(ctx context.Context, handled eventstore.Checkpoint) error {
	if p.cfg.NeedsLeader() || handled == p.cfg.From {
		return nil
	}

	// If the requested range ends before that checkpoint, the replica only has to reach the end of the range.
	endsEarlier := !p.until.IsStart() && ordering.After(handled, p.until)
	if endsEarlier {
		handled = p.until
	}
	return p.cfg.RetryWhileLagging(ctx, func() (isLagging bool, err error) {
		end, err := p.cfg.History(p.cfg.Stream).End(ctx, handled)
		if err != nil || !ordering.After(handled, end) {
			return false, err
		}
		return true, p.cfg.BeyondEndError(handled, end)
	})
}
