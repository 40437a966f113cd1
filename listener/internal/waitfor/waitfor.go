// Package waitfor implements Listener.WaitFor, which confirms that the read model has one event.
//
// A checkpoint alone proves nothing, because it also passes events that are held, skipped or removed, and may be from
// before a restore. So a wait takes these steps:
//
//  1. It finds the target: the position of the event in the followed stream.
//  2. It waits until a checkpoint that belongs to the server's history has passed the target.
//  3. It waits until the event is not held.
//  4. It checks that the event was not given up on, and that the runner remembers it or the server still has it.
//
// It only observes. A call waits for one partition or for all. It takes steps 2 and 3 for each of them, but searches
// and checks only once. All calls that wait for the same partitions share one goroutine, and so their requests.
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
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/observe"
	"github.com/goeventstore/eventstore/listener/internal/recent"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/skipped"
	"github.com/goeventstore/eventstore/listener/internal/timing"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Waits serves the WaitFor calls of one listener. It is safe for concurrent use.
type Waits struct {
	cfg        *settings.Settings
	all        *waitScope   // serves the calls that wait for the whole listener, with all its partitions
	partitions []*waitScope // each serves the calls that wait for one partition
}

// New returns the Waits of the listener that v observes. It takes over Tracker.OnUpdate of each runner that handles
// events.
func New(v *observe.View) *Waits {
	cfg := v.Head().Settings
	newScope := func(runners ...observe.Runner) *waitScope {
		return &waitScope{cfg: cfg, view: v, runners: runners, failures: skipped.NewLog(cfg)}
	}

	w := &Waits{cfg: cfg, all: newScope(v.Runners()...)}
	for _, r := range v.Runners() {
		own := newScope(r)
		w.partitions = append(w.partitions, own)
		r.Tracker.OnUpdate(func(at eventstore.Checkpoint, isNewState bool) {
			own.wake(r, at, isNewState)
			w.all.wake(r, at, isNewState)
		})
	}
	return w
}

// waitScope serves the WaitFor calls that watch the same checkpoints: either one partition's, or the whole listener's.
type waitScope struct {
	cfg      *settings.Settings // the settings of the whole listener
	view     *observe.View
	runners  []observe.Runner
	failures *skipped.Log

	// mu guards poller. A tracker calls wake with its own lock held, and wake locks mu. So no tracker may be called
	// while mu is locked.
	mu     sync.Mutex
	poller *poller // nil when nobody is in WaitFor
}

// WaitFor implements Listener.WaitFor. It waits in each partition that can get events of the stream. With the default
// key that is a single partition, unless the event is a link.
func (w *Waits) WaitFor(ctx context.Context, stream string, number int64) error {
	err := w.checkArguments(stream, number)
	if err != nil || number == -1 {
		return err
	}

	name := eventinfo.Name{Stream: stream, Number: number}
	for {
		template, err := w.all.newWaiter(ctx, name)
		if err != nil {
			return err
		}
		g := w.all
		if w.cfg.Partitions > 0 && w.cfg.HasDefaultKey && !template.isLink {
			g = w.partitions[w.cfg.PartitionOf(settings.StoredKey(stream))]
		}
		err = g.waitForEvent(ctx, template)
		if !errors.Is(err, errRemoved) {
			return err
		}
	}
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

// checkFollows returns ErrNotFollowed if a stream's name alone shows that the listener gets no events from that stream.
func (w *Waits) checkFollows(stream string) error {
	followed := w.cfg.Stream
	category, isCategory := strings.CutPrefix(followed, "$ce-")
	switch {
	case stream == followed && strings.HasPrefix(stream, "$"):
		// Don't test this stream's name against the listener's filter. A system stream such as $ce-order only points to
		// events in other streams, and the filter applies to the names of those.
		return nil
	case stream == followed || followed == eventstore.AllStreams || strings.HasPrefix(followed, "$et-"):
	case isCategory && strings.HasPrefix(stream, category+"-"):
	default:
		return fmt.Errorf("%w: it follows %q", errkind.ErrNotFollowed, followed)
	}

	if w.cfg.Filter == nil || stream == followed {
		return nil
	}
	m, err := private.FilterMessage(*w.cfg.Filter)
	anyEvent := &eventstore.Event{Stream: stream, Type: index.EventType(index.Of(m))}
	if err == nil && m.GetContext() == pb.Filter_StreamId && !w.cfg.Filter.Match(anyEvent) {
		err = fmt.Errorf("%w: Config.Where excludes its stream", errkind.ErrNotFollowed)
	}
	return err
}

// waitForEvent blocks until the listener has moved past an event, and then checks that it was not skipped or lost.
func (g *waitScope) waitForEvent(ctx context.Context, template *waiter) error {
	list := make([]*waiter, len(g.runners))
	for i, r := range g.runners {
		w := *template
		w.runner = r
		// Allow extra time for a deleted event if the listener is subscribed. It may have received the event just
		// before the deletion, and still be about to handle it.
		if w.removed != nil && r.Tracker.Snapshot().IsSubscribed {
			w.giveUpAt = w.giveUpAt.Add(missingTimeout)
		}
		list[i] = &w
	}

	last, err := g.await(ctx, list)
	switch {
	case err == nil:
		return g.confirm(ctx, last)
	case errors.Is(err, errStillMissing):
		const isHandled = false
		err := g.checkNotGivenUp(ctx, last, isHandled)
		if errors.Is(err, errkind.ErrGivenUp) {
			return err
		}
		return g.unconfirmed(last.removed)
	}
	return err
}

// newWaiter prepares a WaitFor call by reading the awaited event from the server. It returns ErrNotFollowed if it can
// tell that the listener will never get the event, say because the listener subscribes to a different event type.
func (g *waitScope) newWaiter(ctx context.Context, name eventinfo.Name) (*waiter, error) {
	w := &waiter{event: name}
	if name.Stream == g.cfg.Stream && !g.cfg.SelectsEvents() && g.cfg.Partitions == 0 {
		w.record = eventstore.At(name.Number)
		w.found(w.record, eventstore.After(name.Number))
	}

	written, err := g.readWritten(ctx, name)
	if errors.Is(err, errDeleted) || errors.Is(err, eventstore.ErrStreamDeleted) {
		w.removed = err
		w.giveUpAt = time.Now()
		return w, nil
	}
	if err != nil {
		return nil, err
	}

	event := written.Original()
	wanted, ok := strings.CutPrefix(g.cfg.Stream, "$et-")
	if ok && name.Stream != g.cfg.Stream && event.Type != wanted {
		return nil, fmt.Errorf("%w: it follows %q, and the event has the type %q",
			errkind.ErrNotFollowed, g.cfg.Stream, event.Type)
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

// confirm checks that an event was really handled, now that the checkpoint has passed it. It fails if the listener gave
// up on the event after a handler error, or if the event may have been removed before the listener read it.
func (g *waitScope) confirm(ctx context.Context, w *waiter) error {
	e, isKnown := g.lookUpRecent(w.event, w.created)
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

func (g *waitScope) lookUpRecent(name eventinfo.Name, created time.Time) (_ recent.Event, isKnown bool) {
	for _, r := range g.runners {
		e, isKnown := r.Tracker.Recent().Lookup(name, created)
		if isKnown {
			return e, true
		}
	}
	return recent.Event{}, false
}

// readWritten reads an event that the caller of WaitFor says was written. If the event has been removed since, the
// error is errDeleted. We may be asking a replica that does not have the event yet, so we retry for a while.
func (g *waitScope) readWritten(ctx context.Context, name eventinfo.Name) (*eventstore.ResolvedEvent, error) {
	opts := []eventstore.ReadOption{g.cfg.Call(), eventstore.RawLinks(), eventstore.Backward()}
	backoff := pause.Doubling(timing.FirstPoll, timing.LastPoll)
	for start := time.Now(); ; {
		page, err := g.cfg.Client.ReadPage(ctx, name.Stream, eventstore.At(name.Number), 1, opts...)
		switch {
		case err != nil && !errors.Is(err, eventstore.ErrStreamNotFound):
			return nil, err
		case len(page.Events) > 0 && page.Events[0].Original().Number == name.Number:
			return &page.Events[0], nil
		case page.Last >= name.Number: // the event was written, but cannot be read
			// If the listener remembers receiving the event, don't retry the read. Its memory is proof enough.
			_, isKnown := g.lookUpRecent(name, time.Time{})
			if err == nil || isKnown || time.Since(start) >= restoreTimeout {
				return nil, errDeleted
			}
			// Just after an append to a deleted stream, the server still says "stream not found" for a moment. Retry.
		case time.Since(start) >= timing.FollowerLag:
			return nil, fmt.Errorf("%w: after %v the stream still has only %s",
				eventstore.ErrEventNotFound, timing.FollowerLag, eventinfo.Count(page.Last+1, "event"))
		}

		err = pause.For(ctx, backoff.NextBackOff())
		if err != nil {
			return nil, fmt.Errorf("the server does not have the event: %w", err)
		}
	}
}
