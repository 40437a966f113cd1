package listener

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/panics"
	"github.com/goeventstore/eventstore/subscription"
)

// crew is what an instance knows about all that run partitions.
type crew struct {
	isPaused bool  // one of them has asked for it
	reports  bool  // this one writes the reports: it is the first that has a problem, or else the first
	handled  int64 // by all of them
}

// addPartitions gives l a listener for each partition.
func (l *Listener) addPartitions() error {
	fanout, err := NewFanout(l.client, FanoutConfig{Stream: l.cfg.Stream, Where: l.cfg.Where, CallOptions: l.cfg.CallOptions})
	if err != nil {
		return err
	}
	l.crew.Store(new(crew))
	l.caughtUp.partitions = make(map[int]bool)
	for number := range l.cfg.Partitions {
		s := l.forPartition(number)
		s.cfg.Fanout = cmp.Or(l.cfg.Fanout, fanout)
		s.cfg.OnNotice = func(n subscription.Notice) {
			if n.Kind == subscription.NoticeFellBehind {
				l.caughtUp.set(number, false)
			}
			if l.cfg.OnNotice != nil {
				l.cfg.OnNotice(n)
			}
		}
		s.cfg.OnCaughtUp = func(ctx context.Context) {
			haveAll := l.caughtUp.set(number, true)
			if haveAll && l.cfg.OnCaughtUp != nil {
				l.cfg.OnCaughtUp(ctx)
			}
		}
		part := connect(s, l.sinks.newSink)
		l.parts, l.pauser.parts = append(l.parts, part), append(l.pauser.parts, part.pauser)
	}
	l.prober.parts, l.prober.report = l.parts, l.ownStatus
	// The split handles no events, and the other instances need it, so it does not pause.
	l.follower.parts, l.follower.pauser = l.parts, &pauser{settings: l.settings, tracker: l.tracker}
	return nil
}

// caughtUp says which partitions have caught up, or belong to another instance.
type caughtUp struct {
	mu         sync.Mutex
	partitions map[int]bool
}

// set reports whether all have.
func (c *caughtUp) set(number int, hasCaughtUp bool) (haveAll bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.partitions[number] = hasCaughtUp
	return !slices.Contains(slices.Collect(maps.Values(c.partitions)), false)
}

// units returns the listeners that handle events: the partitions, or else l itself.
func (l *Listener) units() []*Listener {
	if l.parts == nil {
		return []*Listener{l}
	}
	return l.parts
}

// inEach calls f for the numbers below n at once. The first error ends the other calls, unless it is ErrHeld, which says that nothing
// else is missing.
func inEach(ctx context.Context, n int, f func(context.Context, int) error) error {
	if n == 1 {
		return f(ctx, 0)
	}
	others, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	var first, held error
	var calls sync.WaitGroup
	ends := make([]panics.Relay, n)
	for i := range n {
		calls.Go(func() {
			ends[i].Run(func() {
				err := f(others, i)
				mu.Lock()
				defer mu.Unlock()
				if errors.Is(err, ErrHeld) {
					held = cmp.Or(held, err)
				} else if err != nil {
					first = cmp.Or(first, err)
					cancel()
				}
			})
		})
	}
	calls.Wait()
	for i := range ends {
		ends[i].Raise()
	}
	return cmp.Or(first, held)
}

// storedCheckpoints returns the stored checkpoint of each unit.
func (l *Listener) storedCheckpoints(ctx context.Context) ([]eventstore.Checkpoint, error) {
	var list []eventstore.Checkpoint
	for _, unit := range l.units() {
		own, err := unit.sinks.ids.loadOwn(ctx, l.cfg.Store)
		if err != nil {
			return nil, err
		}
		at, _ := splitNote(own.Checkpoint)
		list = append(list, at)
	}
	return list, nil
}

// loadPartitions is prober.load for a listener with partitions.
func (p *prober) loadPartitions(ctx context.Context) (*readModel, error) {
	whole, err := p.heldLog.ids.loadWhole(ctx, p.cfg.Store)
	if err != nil {
		return nil, err
	}
	model := &readModel{at: history.Point{Checkpoint: eventstore.End}}
	if whole.layout.partitions == 0 {
		model.at, model.held, err = p.heldLog.withHeld(ctx, whole.Point)
		return model, err
	}
	points, held := make([]history.Point, len(p.parts)), make([]*heldSet, len(p.parts))
	err = inEach(ctx, len(p.parts), func(ctx context.Context, i int) error {
		log, now := p.parts[i].heldLog, p.parts[i].tracker.snapshot()
		if now.isSubscribed && !p.isTx {
			points[i], held[i] = now.readModel().at, now.held
			return nil
		}
		own, err := log.ids.loadPartition(ctx, p.cfg.Store, whole)
		if err == nil {
			points[i], held[i], err = log.withHeld(ctx, own.Point)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, at := range points {
		model.at.Checkpoint = ordering.Earlier(model.at.Checkpoint, at.Checkpoint)
	}
	model.parts, model.held = points, unionOf(held)
	return model, nil
}

func unionOf(sets []*heldSet) *heldSet {
	var all []heldEvent
	for _, set := range sets {
		for _, e := range set.events {
			all = append(all, *e)
		}
	}
	slices.SortFunc(all, func(a, b heldEvent) int { return cmp.Compare(offsetOf(a.At), offsetOf(b.At)) }) // so that with only appends
	return noneHeld.with(all...)
}

// ownStatus returns the status of the partitions in this instance. Its Lag is -1 unless it has all of them.
func (l *Listener) ownStatus() Status {
	own := l.tracker.report()
	s := Status{
		State: own.State, Since: own.Since, Checkpoint: eventstore.End, Progress: 1,
		LastError: own.LastError, Problem: own.Problem, ProblemSince: own.ProblemSince, Next: own.Next,
	}
	if s.State == StateWaiting && l.crew.Load().isPaused {
		s.State = StatePaused
	}
	for _, part := range l.parts {
		p := part.tracker.report()
		s.add(&p)
	}
	return s
}

// partitionsStatus returns Status, and the point before which all events are handled or left out.
func (l *Listener) partitionsStatus() (_ Status, passed eventstore.Checkpoint) {
	s, passed := l.ownStatus(), eventstore.End
	var held []*heldSet
	for _, part := range l.parts {
		now := part.tracker.snapshot()
		if !now.isSubscribed {
			l.prober.refresh()
			all := l.tracker.report()
			s.Checkpoint, s.Behind, s.Progress, s.Remaining, s.Held = all.Checkpoint, all.Behind, all.Progress, all.Remaining, all.Held
			return s, l.tracker.passedNow()
		}
		held, passed = append(held, now.held), ordering.Earlier(passed, part.tracker.passedNow())
	}
	s.Held = unionOf(held).summary
	return s, passed
}

// add adds the figures of a partition, and its problem unless s has a worse one.
func (s *Status) add(p *Status) {
	s.Handled, s.GivenUp, s.Failures, s.Rate = s.Handled+p.Handled, s.GivenUp+p.GivenUp, s.Failures+p.Failures, s.Rate+p.Rate
	s.Checkpoint, s.Progress = ordering.Earlier(s.Checkpoint, p.Checkpoint), min(s.Progress, p.Progress)
	s.Behind, s.Remaining = max(s.Behind, p.Behind), max(s.Remaining, p.Remaining)
	if min(s.Lag, p.Lag) < 0 {
		s.Lag = -1
	} else {
		s.Lag = max(s.Lag, p.Lag)
	}
	if p.Heard.After(s.Heard) {
		s.Heard = p.Heard
	}
	if s.State == StateFollowing && p.State == StateRetrying {
		s.State, s.Since = p.State, p.Since
	}
	isMild := s.Problem == "" || s.Problem == problemTexts[eventsHeld].what
	if isMild && p.Problem != "" {
		s.Problem, s.ProblemSince, s.Next, s.Stuck, s.LastError = p.Problem, p.ProblemSince, p.Next, p.Stuck, p.LastError
	}
}
