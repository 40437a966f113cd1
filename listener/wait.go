package listener

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Errors of WaitFor.
var (
	// ErrNotFollowed says that the listener never gets the events of a stream.
	ErrNotFollowed = errors.New("the listener does not follow this event")
	// ErrGivenUp says that the listener has skipped or parked an event, so that its result is missing.
	ErrGivenUp = errors.New("the listener has given up on an event")
	// ErrUnconfirmed says that the listener may or may not have handled an event, because the server has removed the
	// event, its link, or records of skipped and parked events. Waiting longer does not help as a rule.
	ErrUnconfirmed = errors.New("cannot tell whether the listener has handled the event")
)

// WaitFor waits until the listener has handled the events of a stream up to the event with this number. The handler has
// then returned, and with NewTx its transaction is committed. number is the last event of a write, such as
// WriteResult.Last. For -1, WaitFor returns at once. For a write of package eventsrc, use eventsrc.WaitFor.
//
// The listener must follow this stream, its category, the type of the event, or eventstore.AllStreams. Otherwise the
// error is ErrNotFollowed, as it is if Config.Where leaves out the stream. An event that Config.Pick or a filter of
// types leaves out counts as handled when the events before it are. So does an event before Config.From. If listeners
// share the work with Pick, ask the listener that picks the event.
//
// With an index as Config.Where, WaitFor also waits until the server has indexed the event. The error is ErrNotFollowed if
// the index or an eventstore.Category cannot have the event. But the client cannot tell whether a user-defined index has
// left out an event or is behind the log. For an event that it leaves out, WaitFor waits until the listener has handled a
// later one.
//
// If the listener has skipped or parked the event, or an earlier event of its stream since the write, the error is
// ErrGivenUp, until ReplayFailed has handled that event. A client that reads from a follower that lags can miss this,
// and WaitFor then returns nil. If the event does not appear within 10 s, the error is eventstore.ErrEventNotFound.
//
// A truncation, $maxCount, $maxAge, a deletion or a scavenge can remove the event, its link, or the record of its failure.
// A listener remembers the last 4,096 events that it has handled or given up on, and WaitFor has the right answer for
// these. For other events the error is then ErrUnconfirmed, after up to 16 s. It also matches eventstore.ErrEventNotFound or
// eventstore.ErrStreamDeleted if the event itself is gone. WaitFor does not notice that an earlier event of the write was
// removed, or that an event was hidden while the listener passed it and was restored since.
//
// While this instance does not follow the stream, WaitFor reads the checkpoint in the store. So it also works while
// another instance has the lease, and in a process that makes a listener with the same Config and never runs it. It
// keeps waiting while the listener is paused or stopped, so give ctx a deadline. Only if Run has failed, and the store
// has no leases, it returns the error of Run. A checkpoint from before the restore of a backup does not count: WaitFor
// keeps waiting, and its error also matches ErrBeyondEnd or eventstore.ErrHistoryChanged.
//
// Each call reads its event, and searches the followed stream for it, backward from the end. It reads the event again
// every 5 s, and at the end unless the listener remembers it. Calls that wait at the same time share the search and the
// reads of the checkpoint. If the event is not among the last 4,096, WaitFor waits for a later event instead. It tells by
// the times of the events which is later, so the clocks of a cluster must agree. If the listener leaves out thousands of
// events in a row, the wait can take 30 s, because its checkpoint passes them only so often.
//
// The handler must not call WaitFor of its own listener. If Config.Where has a pattern that only a server can apply, such as
// one with a lookahead, the error is eventstore.ErrArgument.
func (l *Listener) WaitFor(ctx context.Context, stream string, number int64) error {
	if err := l.waitForEvent(ctx, stream, number); err != nil {
		return fmt.Errorf("listener %q: wait for event %d@%s: %w", l.cfg.Name, number, stream, err)
	}
	return nil
}

func (l *Listener) waitForEvent(ctx context.Context, stream string, number int64) error {
	switch {
	case stream == "" || stream == eventstore.AllStreams:
		return fmt.Errorf("%w: name the stream to which the event was appended", eventstore.ErrArgument)
	case number < -1:
		return fmt.Errorf("%w: the number must be at least -1", eventstore.ErrArgument)
	case l.isInside(ctx):
		return fmt.Errorf("%w: the handler of a listener cannot call its WaitFor", eventstore.ErrArgument)
	}
	if err := filters.CheckPattern(l.filter); err != nil {
		return fmt.Errorf("WaitFor applies Config.Where itself: %w", err)
	}
	if err := l.checkFollows(stream); err != nil || number == -1 {
		return err
	}
	for {
		w, err := l.newWaiter(ctx, eventName{stream, number})
		if err != nil {
			return err
		}
		switch err := l.await(ctx, w); {
		case err == nil:
			return l.confirm(ctx, w)
		case errors.Is(err, errDoubtful):
			if err := l.checkNotGivenUp(ctx, w, false); errors.Is(err, ErrGivenUp) {
				return err
			}
			return l.unconfirmed(w.removed)
		case !errors.Is(err, errRemoved):
			return err
		}
	}
}

// newWaiter reads an event, and checks that the listener gets it.
func (l *Listener) newWaiter(ctx context.Context, name eventName) (*waiter, error) {
	w := &waiter{event: name, done: make(chan error, 1)}
	if name.stream == l.cfg.Stream && !l.picks() {
		w.record = eventstore.At(name.number)
		w.found(w.record, eventstore.After(name.number))
	}
	event, err := l.readWritten(ctx, name)
	if errors.Is(err, errDeleted) || errors.Is(err, eventstore.ErrStreamDeleted) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if w.removed, w.doubtUntil = err, time.Now(); l.sub != nil { // the listener may have received it before
			w.doubtUntil = w.doubtUntil.Add(doubtTimeout)
		}
		return w, nil
	}
	if err != nil {
		return nil, err
	}
	if wanted, ok := strings.CutPrefix(l.cfg.Stream, "$et-"); ok && name.stream != l.cfg.Stream && event.Type != wanted {
		return nil, fmt.Errorf("%w: it follows %q, and the event has the type %q", ErrNotFollowed, l.cfg.Stream, event.Type)
	}
	likeIndex := l.index().Name != "" || l.cfg.Stream == eventstore.AllStreams && filters.CategoryOf(l.filter) != ""
	if likeIndex && !l.filter.Match(event) {
		return nil, fmt.Errorf("%w: Config.Where leaves out its type %q", ErrNotFollowed, event.Type)
	}
	w.created = event.Created
	return w, nil
}

// confirm returns nil if the listener has handled an event that its checkpoint has passed.
func (l *Listener) confirm(ctx context.Context, w *waiter) error {
	e, isKnown := l.recall(w)
	if isKnown && w.created.IsZero() {
		w.created = time.Unix(0, e.created)
	}
	isHandled := isKnown && e.givenUpAt == 0
	if err := l.checkNotGivenUp(ctx, w, isHandled); err != nil || isHandled {
		return err
	}
	return l.checkNotRemoved(ctx, w)
}

// checkFollows returns ErrNotFollowed if the name of a stream shows that the listener gets none of its events.
func (l *Listener) checkFollows(stream string) error {
	followed := l.cfg.Stream
	category, isCategory := strings.CutPrefix(followed, "$ce-")
	switch {
	case stream == followed && strings.HasPrefix(stream, "$"):
		return nil // Where applies to the targets of its links
	case stream == followed, followed == eventstore.AllStreams, strings.HasPrefix(followed, "$et-"):
	case isCategory && strings.HasPrefix(stream, category+"-"):
	default:
		return fmt.Errorf("%w: it follows %q", ErrNotFollowed, followed)
	}
	if l.filter == nil || stream == followed {
		return nil
	}
	m, err := l.filter.Message()
	anyEvent := &eventstore.Event{Stream: stream, Type: index.EventType(index.Of(m))}
	if err == nil && m.GetContext() == pb.Filter_StreamId && !l.filter.Match(anyEvent) {
		err = fmt.Errorf("%w: Config.Where leaves out its stream", ErrNotFollowed)
	}
	return err
}

// readWritten reads an event that was written. If it was removed since, the error is errDeleted. A follower of a cluster
// may not have the event yet, so it reads again for a while.
func (l *Listener) readWritten(ctx context.Context, name eventName) (*eventstore.Event, error) {
	opts := []eventstore.ReadOption{eventstore.Options(l.cfg.CallOptions...), eventstore.RawLinks(), eventstore.Backward()}
	waits := pause.Doubling(firstPoll, lastPoll)
	for began := time.Now(); ; {
		page, err := l.client.ReadPage(ctx, name.stream, eventstore.At(name.number), 1, opts...)
		switch {
		case err != nil && !errors.Is(err, eventstore.ErrStreamNotFound):
			return nil, err
		case len(page.Events) > 0 && page.Events[0].Original().Number == name.number:
			return page.Events[0].Original(), nil
		case page.Last >= name.number:
			// After an append to a deleted stream, the server needs a moment to restore the stream.
			if _, isKnown := l.recall(&waiter{event: name}); err == nil || isKnown || time.Since(began) >= restoreTimeout {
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
