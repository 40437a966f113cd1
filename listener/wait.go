package listener

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/consumer"
	"github.com/goeventstore/eventstore/internal/index"
	"github.com/goeventstore/eventstore/internal/pause"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Errors of WaitFor.
var (
	// ErrNotFollowed says that the listener never gets the events of a stream.
	ErrNotFollowed = errors.New("the listener does not follow this event")
	// ErrGivenUp says that the listener has skipped or parked an event, so that its result is missing.
	ErrGivenUp = errors.New("the listener has given up on an event")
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
// and WaitFor then returns nil. If the event does not appear within 10 s, or was deleted together with all later events,
// the error is eventstore.ErrEventNotFound.
//
// While this instance does not follow the stream, WaitFor reads the checkpoint in the store. So it also works while
// another instance has the lease, and in a process that makes a listener with the same Config and never runs it. It
// keeps waiting while the listener is paused or stopped, so give ctx a deadline. Only if Run has failed, and the store
// has no leases, it returns the error of Run. A checkpoint from before the restore of a backup does not count: WaitFor
// keeps waiting, and its error also matches ErrBeyondEnd or eventstore.ErrHistoryChanged.
//
// Each call reads its event, and searches the followed stream for it, backward from the end. Calls that wait at the same
// time share this search and the reads of the checkpoint. If the event is not among the last 4,096, WaitFor waits for a
// later event instead. It tells by the times of the events which is later, so the clocks of a cluster must agree. If the
// listener leaves out thousands of events in a row, the wait can take 30 s, because its checkpoint passes them only so
// often.
//
// The handler must not call WaitFor of its own listener.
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
	if err := l.checkFollows(stream); err != nil || number == -1 {
		return err
	}
	event, err := l.readWritten(ctx, stream, number)
	if err != nil {
		return err
	}
	if wanted, ok := strings.CutPrefix(l.cfg.Stream, "$et-"); ok && stream != l.cfg.Stream && event.Type != wanted {
		return fmt.Errorf("%w: it follows %q, and the event has the type %q", ErrNotFollowed, l.cfg.Stream, event.Type)
	}
	likeIndex := l.index().Name != "" || l.cfg.Stream == eventstore.AllStreams && consumer.CategoryOf(l.filter) != ""
	if likeIndex && event.Number == number && !l.filter.Match(event) { // in place of a deleted event, the type can differ
		return fmt.Errorf("%w: Config.Where leaves out its type %q", ErrNotFollowed, event.Type)
	}
	w := &waiter{event: eventName{stream, event.Number}, created: event.Created, done: make(chan error, 1)}
	if stream == l.cfg.Stream && !l.picks() {
		w.found(eventstore.At(event.Number), eventstore.After(event.Number))
	}
	if err := l.await(ctx, w); err != nil {
		return err
	}
	return l.checkNotGivenUp(ctx, w)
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

// readWritten reads an event that was written. If it was deleted since, it returns the last event of the stream, which
// the listener handles later. A follower of a cluster may not have the event yet, so it reads again for a while.
func (l *Listener) readWritten(ctx context.Context, stream string, number int64) (*eventstore.Event, error) {
	opts := []eventstore.ReadOption{eventstore.Options(l.cfg.CallOptions...), eventstore.RawLinks(), eventstore.Backward()}
	waits := pause.Doubling(firstPoll, lastPoll)
	for from, began := eventstore.At(number), time.Now(); ; {
		page, err := l.client.ReadPage(ctx, stream, from, 1, opts...)
		switch {
		case err != nil && !errors.Is(err, eventstore.ErrStreamNotFound):
			return nil, err
		case page.Last >= number && len(page.Events) > 0:
			return page.Events[0].Original(), nil
		case page.Last >= number && !from.IsEnd():
			from = eventstore.End
			continue
		case page.Last >= number:
			return nil, fmt.Errorf("%w: it was deleted", eventstore.ErrEventNotFound)
		case time.Since(began) >= pastEndTimeout:
			return nil, fmt.Errorf("%w: after %v the stream still has only %s", eventstore.ErrEventNotFound, pastEndTimeout, count(page.Last+1, "event"))
		}
		if err := pause.For(ctx, waits.NextBackOff()); err != nil {
			return nil, fmt.Errorf("the server does not have the event: %w", err)
		}
	}
}

// checkNotGivenUp returns ErrGivenUp if the listener has given up on the event since it was written, or on an earlier one
// of its stream, which may be a part of the same write.
func (l *Listener) checkNotGivenUp(ctx context.Context, w *waiter) error {
	stream := l.cfg.failureStream()
	if stream == "" {
		return nil
	}
	opts := []eventstore.ReadOption{eventstore.Options(l.cfg.CallOptions...), eventstore.Backward(), eventstore.PageSize(firstSearch)}
	for e, err := range l.client.ReadStream(ctx, stream, eventstore.End, opts...) {
		switch {
		case errors.Is(err, eventstore.ErrStreamNotFound):
			return nil
		case err != nil:
			return err
		case e.Original().Created.Before(w.created):
			return nil
		}
		f, ok := parseFailure(e)
		if !ok || f.Listener != l.cfg.Name {
			continue
		}
		failed := targetOf(&e)
		if f.Stream == w.event.stream { // the written event can be a link itself
			failed = eventName{f.Stream, f.Number}
		}
		if failed.stream == w.event.stream && failed.number <= w.event.number {
			// ReplayFailed cannot always remove the records that it has passed.
			replayed, err := l.cfg.Store.Load(ctx, l.cfg.replayName())
			switch {
			case err != nil && !errors.Is(err, ErrNoCheckpoint):
				return fmt.Errorf("load the checkpoint of ReplayFailed: %w", err)
			case err == nil && isAfter(replayed, placeOf(&e)):
				return nil
			}
			return fmt.Errorf("%w: %d@%s is recorded in %q; repair the cause and call ReplayFailed: %s",
				ErrGivenUp, failed.number, failed.stream, stream, f.Error)
		}
	}
	return nil
}
