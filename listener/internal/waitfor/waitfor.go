// Package waitfor implements Listener.WaitFor, which confirms that the read model has one event.
//
// A checkpoint alone proves nothing, because it also passes events that are held, skipped or removed, and may be from before a
// restore. So a wait takes these steps:
//
//  1. It finds the place of the event in the followed stream.
//  2. It waits until a checkpoint that belongs to the server's history has passed that place.
//  3. It waits until the event is not held.
//  4. It checks that the event was not given up on, and that the runner remembers it or the server still has it.
//
// It only observes. All calls for one runner share one goroutine, and so their requests.
package waitfor

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/observe"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/skipped"
	"github.com/goeventstore/eventstore/listener/internal/timing"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Waits answers the calls of one listener. It is safe for concurrent use.
type Waits struct {
	cfg     *settings.Settings
	runners []*waiting
}

// New takes over Tracker.OnUpdate of each runner that handles events.
func New(v *observe.View) *Waits {
	w := &Waits{cfg: v.Head().Settings}
	for _, r := range v.Runners() {
		g := &waiting{cfg: r.Settings, view: v, runner: r, tracker: r.Tracker, failures: skipped.NewLog(r.Settings)}
		r.Tracker.OnUpdate(g.wake)
		w.runners = append(w.runners, g)
	}
	return w
}

// waiting has the calls that wait for one runner.
type waiting struct {
	cfg      *settings.Settings
	view     *observe.View
	runner   observe.Runner
	tracker  *progress.Tracker
	failures *skipped.Log

	mu      sync.Mutex // wake locks it during an update, so the tracker must not be called while it is locked
	waiters *waiters   // nil when nobody is in WaitFor
}

// WaitFor waits in the partitions that can get events of the stream. With the default key that is one, unless they are links.
func (w *Waits) WaitFor(ctx context.Context, stream string, number int64) error {
	err := w.checkArguments(stream, number)
	if err != nil || number == -1 {
		return err
	}
	name := eventinfo.Name{Stream: stream, Number: number}
	if w.cfg.Partitions > 0 && w.cfg.HasDefaultKey {
		isLink, err := w.runners[w.cfg.PartitionOf(settings.StoredKey(stream))].waitForEvent(ctx, name)
		if err != nil || !isLink {
			return err
		}
	}
	return observe.InEach(ctx, len(w.runners), func(ctx context.Context, i int) error {
		_, err := w.runners[i].waitForEvent(ctx, name)
		return err
	})
}

func (w *Waits) checkArguments(stream string, number int64) error {
	switch {
	case stream == "" || stream == eventstore.AllStreams:
		return fmt.Errorf("%w: name the stream to which the event was appended", eventstore.ErrArgument)
	case number < -1:
		return fmt.Errorf("%w: the number must be at least -1", eventstore.ErrArgument)
	}
	err := filters.CheckPattern(w.cfg.Filter)
	if err != nil {
		return fmt.Errorf("WaitFor applies Config.Where itself: %w", err)
	}
	return w.checkFollows(stream)
}

// checkFollows returns ErrNotFollowed if the name of a stream shows that the listener gets none of its events.
func (w *Waits) checkFollows(stream string) error {
	followed := w.cfg.Stream
	category, isCategory := strings.CutPrefix(followed, "$ce-")
	switch {
	case stream == followed && strings.HasPrefix(stream, "$"):
		return nil // Where applies to the targets of its links
	case stream == followed, followed == eventstore.AllStreams, strings.HasPrefix(followed, "$et-"):
	case isCategory && strings.HasPrefix(stream, category+"-"):
	default:
		return fmt.Errorf("%w: it follows %q", errkind.ErrNotFollowed, followed)
	}
	if w.cfg.Filter == nil || stream == followed {
		return nil
	}
	m, err := w.cfg.Filter.Message()
	anyEvent := &eventstore.Event{Stream: stream, Type: index.EventType(index.Of(m))}
	if err == nil && m.GetContext() == pb.Filter_StreamId && !w.cfg.Filter.Match(anyEvent) {
		err = fmt.Errorf("%w: Config.Where excludes its stream", errkind.ErrNotFollowed)
	}
	return err
}

func (g *waiting) waitForEvent(ctx context.Context, name eventinfo.Name) (isLink bool, _ error) {
	for {
		w, err := g.newWaiter(ctx, name)
		if err != nil {
			return false, err
		}
		err = g.await(ctx, w)
		switch {
		case err == nil:
			return w.isLink, g.confirm(ctx, w)
		case errors.Is(err, errDoubtful):
			err := g.checkNotGivenUp(ctx, w, false)
			if errors.Is(err, errkind.ErrGivenUp) {
				return false, err
			}
			return false, g.unconfirmed(w.removed)
		case !errors.Is(err, errRemoved):
			return false, err
		}
	}
}

// newWaiter reads an event, and checks that the listener gets it.
func (g *waiting) newWaiter(ctx context.Context, name eventinfo.Name) (*waiter, error) {
	w := &waiter{event: name, done: make(chan error, 1)}
	if name.Stream == g.cfg.Stream && !g.cfg.Picks() {
		w.record = eventstore.At(name.Number)
		w.found(w.record, eventstore.After(name.Number))
	}
	written, err := g.readWritten(ctx, name)
	if errors.Is(err, errDeleted) || errors.Is(err, eventstore.ErrStreamDeleted) {
		w.removed, w.doubtUntil = err, time.Now()
		if g.tracker.Snapshot().IsSubscribed { // the listener may have received it before
			w.doubtUntil = w.doubtUntil.Add(doubtTimeout)
		}
		return w, nil
	}
	if err != nil {
		return nil, err
	}
	event := written.Original()
	wanted, ok := strings.CutPrefix(g.cfg.Stream, "$et-")
	if ok && name.Stream != g.cfg.Stream && event.Type != wanted {
		return nil, fmt.Errorf("%w: it follows %q, and the event has the type %q", errkind.ErrNotFollowed, g.cfg.Stream, event.Type)
	}
	followsCategory := g.cfg.Stream == eventstore.AllStreams && filters.CategoriesOf(g.cfg.Filter) != nil
	likeIndex := g.cfg.Index().Name != "" || followsCategory
	if likeIndex && !g.cfg.Filter.Match(event) {
		return nil, fmt.Errorf("%w: Config.Where excludes its type %q", errkind.ErrNotFollowed, event.Type)
	}
	w.created = event.Created
	w.position = written.Position
	w.isLink = event.Type == eventinfo.LinkType
	return w, nil
}

// confirm returns nil if the listener has handled an event that its checkpoint has passed.
func (g *waiting) confirm(ctx context.Context, w *waiter) error {
	e, isKnown := g.tracker.Recent().Recall(w.event, w.created)
	if isKnown && w.created.IsZero() {
		w.created = e.Created
	}
	isHandled := isKnown && !e.IsGivenUp
	err := g.checkNotGivenUp(ctx, w, isHandled)
	if err != nil || isHandled {
		return err
	}
	return g.checkNotRemoved(ctx, w)
}

// readWritten reads an event that was written. If it was removed since, the error is errDeleted. A follower of a cluster
// may not have the event yet, so it reads again for a while.
func (g *waiting) readWritten(ctx context.Context, name eventinfo.Name) (*eventstore.ResolvedEvent, error) {
	opts := []eventstore.ReadOption{g.cfg.Call(), eventstore.RawLinks(), eventstore.Backward()}
	waits := pause.Doubling(timing.FirstPoll, timing.LastPoll)
	for began := time.Now(); ; {
		page, err := g.cfg.Client.ReadPage(ctx, name.Stream, eventstore.At(name.Number), 1, opts...)
		switch {
		case err != nil && !errors.Is(err, eventstore.ErrStreamNotFound):
			return nil, err
		case len(page.Events) > 0 && page.Events[0].Original().Number == name.Number:
			return &page.Events[0], nil
		case page.Last >= name.Number:
			// After an append to a deleted stream, the server needs a moment to restore the stream.
			_, isKnown := g.tracker.Recent().Recall(name, time.Time{})
			if err == nil || isKnown || time.Since(began) >= restoreTimeout {
				return nil, errDeleted
			}
		case time.Since(began) >= timing.FollowerLag:
			return nil, fmt.Errorf("%w: after %v the stream still has only %s",
				eventstore.ErrEventNotFound, timing.FollowerLag, eventinfo.Count(page.Last+1, "event"))
		}
		err = pause.For(ctx, waits.NextBackOff())
		if err != nil {
			return nil, fmt.Errorf("the server does not have the event: %w", err)
		}
	}
}
