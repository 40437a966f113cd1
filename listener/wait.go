package listener

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Errors returned by [Listener.WaitFor].
var (
	// ErrNotFollowed means that the listener never receives the event.
	ErrNotFollowed = errors.New("the listener does not follow this event")
	// ErrGivenUp means that the listener has skipped or parked the event, so the read model does not reflect it.
	ErrGivenUp = errors.New("the listener has given up on an event")
	// ErrHeld comes with the error of a wait or a check if only events that [RetryThenHold] has set aside are missing.
	ErrHeld = errors.New("the listener holds events back")
	// ErrUnconfirmed means that the listener may or may not have handled the event, because the server has removed the
	// event, its link, or records of skipped and parked events. Waiting longer rarely helps.
	ErrUnconfirmed = errors.New("cannot tell whether the listener has handled the event")
)

// WaitFor blocks until the listener has handled the events of stream up to and including number, so that a query of the
// read model sees them. At that point the handler has returned and, with NewTx, its transaction is committed. Pass the
// last event number of a write, such as WriteResult.Last; for -1, WaitFor returns immediately. For a write made with
// package eventsrc, use eventsrc.WaitFor.
//
// Give ctx a deadline, because WaitFor keeps waiting while the listener is paused or stopped. It returns the error of a
// failed Run only if the store has no leases, or if the checkpoint predates a restore. If the event does not appear on
// the server within 10 s, the error is [eventstore.ErrEventNotFound]. A handler must not call WaitFor on its own
// listener.
//
// # Filters and indexes
//
// The listener must follow the stream, its category, the event's type or [eventstore.AllStreams]. Otherwise, or if
// [Config.Where] excludes the stream, the error is [ErrNotFollowed]. An event that is excluded by [Config.Pick] or an
// event type filter, or that precedes Config.From, counts as handled once the events before it are. With
// [Config.Partitions] and your own Config.Key, or for a link, WaitFor waits for the earlier events of all partitions. If Where has a pattern that only the server can
// evaluate, such as a lookahead, the error is [eventstore.ErrArgument].
//
// If Where selects an index, WaitFor also waits for the server to index the event. It returns ErrNotFollowed if the
// index or an [eventstore.Category] cannot contain the event. The client cannot tell whether a user-defined index has
// excluded an event or is lagging, so for an excluded event WaitFor waits until the listener has handled a later one.
//
// # Held, skipped and removed events
//
// WaitFor keeps waiting while [RetryThenHold] holds the event or an earlier one of its stream. When ctx is done, the error
// then also matches [ErrHeld].
//
// If the listener has skipped or parked the event, or an earlier event of the same stream since the write, the error is
// [ErrGivenUp] until ReplayFailed has handled that event. A client that reads from a lagging follower can miss this, in
// which case WaitFor returns nil.
//
// Truncation, $maxCount, $maxAge, a delete or a scavenge can remove the event, its link or its failure record. A
// listener remembers the last 4,096 events that it has handled or given up on, and WaitFor answers correctly for those.
// For any other removed event it returns [ErrUnconfirmed] within 16 s, which also matches eventstore.ErrEventNotFound
// or [eventstore.ErrStreamDeleted] if the event itself is missing. WaitFor does not notice if an earlier event of the
// write was removed, or if an event was hidden when the listener passed it and has been restored since.
//
// # Waiting from another process
//
// While this instance is not following the stream, WaitFor polls the stored checkpoint. It therefore also works in a
// standby instance, and in a process that creates a listener with the same Config but never runs it. A stored
// checkpoint from before the restore of a backup does not count: WaitFor keeps waiting, and its error also matches
// [ErrBeyondEnd] or [eventstore.ErrHistoryChanged].
//
// # Cost
//
// Each call reads its event and searches the followed stream for it, backward from the end. It rereads the event every
// 5 s, and once more at the end unless the listener remembers it. Concurrent calls share the search and the checkpoint
// reads. If the event is not among the last 4,096, WaitFor may wait for a later event instead, which it identifies by
// timestamp, so the clocks of a cluster must agree. If the listener filters out thousands of consecutive events, the
// wait can take 30 s, because that is how often the checkpoint advances past them.
func (l *Listener) WaitFor(ctx context.Context, stream string, number int64) error {
	if err := l.waitInUnits(ctx, stream, number); err != nil {
		return fmt.Errorf("listener %q: wait for event %d@%s: %w", l.cfg.Name, number, stream, err)
	}
	return nil
}

// observed is what WaitFor can see of the work of a listener.
type observed interface {
	snapshot() snapshot
	report() Status
}

// waiting answers the calls of WaitFor. It only observes the listener, which calls wake after each update of its status.
type waiting struct {
	*settings
	progress observed
	ids      *checkpointIDs
	recent   *recent
	failures *failureLog
	heldLog  *heldLog
	isInside func(context.Context) bool // the context is that of the handler

	mu      sync.Mutex // wake locks it during an update, so progress must not be called while it is locked
	waiters *waiters   // nil when nobody is in WaitFor
}

// waitInUnits waits in the partitions that can get events of the stream. With the default key that is one, unless they are links.
func (l *Listener) waitInUnits(ctx context.Context, stream string, number int64) error {
	if err := l.waiting.checkArguments(ctx, stream, number); err != nil {
		return err
	}
	if number == -1 {
		return nil
	}
	name := eventName{stream, number}
	if l.parts != nil && l.hasDefaultKey {
		isLink, err := l.parts[partitionOf(storedKey(stream), len(l.parts))].waiting.waitForEvent(ctx, name)
		if err != nil || !isLink {
			return err
		}
	}
	units := l.units()
	return inEach(ctx, len(units), func(ctx context.Context, i int) error {
		_, err := units[i].waiting.waitForEvent(ctx, name)
		return err
	})
}

func (g *waiting) checkArguments(ctx context.Context, stream string, number int64) error {
	switch {
	case stream == "" || stream == eventstore.AllStreams:
		return fmt.Errorf("%w: name the stream to which the event was appended", eventstore.ErrArgument)
	case number < -1:
		return fmt.Errorf("%w: the number must be at least -1", eventstore.ErrArgument)
	case g.isInside(ctx):
		return fmt.Errorf("%w: a handler cannot call WaitFor on its own listener", eventstore.ErrArgument)
	}
	if err := filters.CheckPattern(g.filter); err != nil {
		return fmt.Errorf("WaitFor applies Config.Where itself: %w", err)
	}
	return g.checkFollows(stream)
}

func (g *waiting) waitForEvent(ctx context.Context, name eventName) (isLink bool, _ error) {
	for {
		w, err := g.newWaiter(ctx, name)
		if err != nil {
			return false, err
		}
		err = g.await(ctx, w)
		hasChanged := false
		if err == nil && w.mayBeHeld {
			hasChanged, err = g.awaitRelease(ctx, w)
		}
		switch {
		case err == nil && hasChanged: // a reset or a restore ends the hold too, so it looks at the checkpoint again
		case err == nil:
			return w.isLink, g.confirm(ctx, w)
		case errors.Is(err, errDoubtful):
			err := g.checkNotGivenUp(ctx, w, false)
			if errors.Is(err, ErrGivenUp) {
				return false, err
			}
			return false, g.unconfirmed(w.removed)
		case !errors.Is(err, errRemoved):
			return false, err
		}
	}
}

// awaitRelease waits while the event, or an earlier one of its stream, is held. It reports whether it has waited, or the
// checkpoint has moved back before the event.
func (g *waiting) awaitRelease(ctx context.Context, w *waiter) (hasChanged bool, err error) {
	var reason error
	for polls := pause.Doubling(firstPoll, lastPoll); ctx.Err() == nil; _ = pause.For(ctx, polls.NextBackOff()) {
		now := g.progress.snapshot()
		at, set := history.Point{Checkpoint: now.status.Checkpoint}, now.held
		if !now.isSubscribed {
			at, set, err = g.heldLog.stored(bookkeeping.Mark(ctx))
		}
		switch {
		case isFinal(err):
			return false, err
		case err != nil && ctx.Err() == nil:
			reason, err = err, nil
		case err == nil:
			reason = set.holdsUpTo(w.event)
			if reason == nil {
				return hasChanged || at.Checkpoint.IsEnd() || !w.isOver(at.Checkpoint), nil
			}
		}
		hasChanged = true
	}
	if reason == nil {
		return false, ctx.Err()
	}
	return false, fmt.Errorf("%w; %w", ctx.Err(), reason)
}

// newWaiter reads an event, and checks that the listener gets it.
func (g *waiting) newWaiter(ctx context.Context, name eventName) (*waiter, error) {
	w := &waiter{event: name, done: make(chan error, 1)}
	if name.stream == g.cfg.Stream && !g.picks() {
		w.record = eventstore.At(name.number)
		w.found(w.record, eventstore.After(name.number))
	}
	written, err := g.readWritten(ctx, name)
	if errors.Is(err, errDeleted) || errors.Is(err, eventstore.ErrStreamDeleted) {
		w.removed, w.doubtUntil = err, time.Now()
		if g.progress.snapshot().isSubscribed { // the listener may have received it before
			w.doubtUntil = w.doubtUntil.Add(doubtTimeout)
		}
		return w, nil
	}
	if err != nil {
		return nil, err
	}
	event := written.Original()
	wanted, ok := strings.CutPrefix(g.cfg.Stream, "$et-")
	if ok && name.stream != g.cfg.Stream && event.Type != wanted {
		return nil, fmt.Errorf("%w: it follows %q, and the event has the type %q", ErrNotFollowed, g.cfg.Stream, event.Type)
	}
	followsCategory := g.cfg.Stream == eventstore.AllStreams && filters.CategoriesOf(g.filter) != nil
	likeIndex := g.index().Name != "" || followsCategory
	if likeIndex && !g.filter.Match(event) {
		return nil, fmt.Errorf("%w: Config.Where excludes its type %q", ErrNotFollowed, event.Type)
	}
	w.created, w.position, w.isLink = event.Created, written.Position, event.Type == linkTo
	return w, nil
}

// confirm returns nil if the listener has handled an event that its checkpoint has passed.
func (g *waiting) confirm(ctx context.Context, w *waiter) error {
	e, isKnown := g.recent.recall(w)
	if isKnown && w.created.IsZero() {
		w.created = time.Unix(0, e.created)
	}
	isHandled := isKnown && e.givenUpAt == 0
	err := g.checkNotGivenUp(ctx, w, isHandled)
	if err != nil || isHandled {
		return err
	}
	return g.checkNotRemoved(ctx, w)
}

// checkFollows returns ErrNotFollowed if the name of a stream shows that the listener gets none of its events.
func (g *waiting) checkFollows(stream string) error {
	followed := g.cfg.Stream
	category, isCategory := strings.CutPrefix(followed, "$ce-")
	switch {
	case stream == followed && strings.HasPrefix(stream, "$"):
		return nil // Where applies to the targets of its links
	case stream == followed, followed == eventstore.AllStreams, strings.HasPrefix(followed, "$et-"):
	case isCategory && strings.HasPrefix(stream, category+"-"):
	default:
		return fmt.Errorf("%w: it follows %q", ErrNotFollowed, followed)
	}
	if g.filter == nil || stream == followed {
		return nil
	}
	m, err := g.filter.Message()
	anyEvent := &eventstore.Event{Stream: stream, Type: index.EventType(index.Of(m))}
	if err == nil && m.GetContext() == pb.Filter_StreamId && !g.filter.Match(anyEvent) {
		err = fmt.Errorf("%w: Config.Where excludes its stream", ErrNotFollowed)
	}
	return err
}

// readWritten reads an event that was written. If it was removed since, the error is errDeleted. A follower of a cluster
// may not have the event yet, so it reads again for a while.
func (g *waiting) readWritten(ctx context.Context, name eventName) (*eventstore.ResolvedEvent, error) {
	opts := []eventstore.ReadOption{eventstore.Options(g.cfg.CallOptions...), eventstore.RawLinks(), eventstore.Backward()}
	waits := pause.Doubling(firstPoll, lastPoll)
	for began := time.Now(); ; {
		page, err := g.client.ReadPage(ctx, name.stream, eventstore.At(name.number), 1, opts...)
		switch {
		case err != nil && !errors.Is(err, eventstore.ErrStreamNotFound):
			return nil, err
		case len(page.Events) > 0 && page.Events[0].Original().Number == name.number:
			return &page.Events[0], nil
		case page.Last >= name.number:
			// After an append to a deleted stream, the server needs a moment to restore the stream.
			_, isKnown := g.recent.recall(&waiter{event: name})
			if err == nil || isKnown || time.Since(began) >= restoreTimeout {
				return nil, errDeleted
			}
		case time.Since(began) >= pastEndTimeout:
			return nil, fmt.Errorf("%w: after %v the stream still has only %s", eventstore.ErrEventNotFound, pastEndTimeout, count(page.Last+1, "event"))
		}
		if err := pause.For(ctx, waits.NextBackOff()); err != nil {
			return nil, fmt.Errorf("the server does not have the event: %w", err)
		}
	}
}
