package listener

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/goeventstore/eventstore"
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
	// The split handles no events, and the other instances need it, so it does not pause.
	l.follower.parts, l.follower.pauser = l.parts, &pauser{settings: l.settings, tracker: l.tracker}
	return nil
}

// caughtUp says which of the running partitions have caught up.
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

// inEach calls f for all listeners at once. The first error ends the other calls, unless it is ErrHeld, which says that nothing
// else is missing.
func inEach(ctx context.Context, list []*Listener, f func(context.Context, *Listener) error) error {
	if len(list) == 1 {
		return f(ctx, list[0])
	}
	others, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	var first, held error
	var calls sync.WaitGroup
	ends := make([]panics.Relay, len(list))
	for i, l := range list {
		calls.Go(func() {
			ends[i].Run(func() {
				err := f(others, l)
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

func earlier(a, b eventstore.Checkpoint) eventstore.Checkpoint {
	if ordering.Before(b, a) {
		return b
	}
	return a
}

// partitionsStatus is Status.
//
//nolint:contextcheck,nolintlint // refresh has its own time limit; contextcheck reads this line itself
func (l *Listener) partitionsStatus() Status {
	_ = inEach(context.Background(), l.parts, func(_ context.Context, part *Listener) error {
		part.prober.refresh()
		return nil
	})
	own := l.tracker.report()
	s := Status{
		State: own.State, Since: own.Since, Checkpoint: eventstore.End, Progress: 1,
		LastError: own.LastError, Problem: own.Problem, ProblemSince: own.ProblemSince, Next: own.Next,
	}
	if s.State == StateWaiting && l.crew.Load().isPaused {
		s.State = StatePaused
	}
	held := make(map[string]HeldKey) // before the split, each partition lists all keys
	for _, part := range l.parts {
		p := part.tracker.report()
		s.add(&p)
		for _, key := range cmp.Or(p.Held, new(Held)).Keys {
			held[key.Key] = key
		}
	}
	if len(held) > 0 {
		s.Held = &Held{Keys: slices.SortedFunc(maps.Values(held), func(a, b HeldKey) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Key, b.Key)) })}
		for _, key := range s.Held.Keys {
			s.Held.Events += key.Events
		}
	}
	return s
}

// add adds the figures of a partition, and its problem unless s has a worse one.
func (s *Status) add(p *Status) {
	s.Handled, s.GivenUp, s.Failures, s.Rate = s.Handled+p.Handled, s.GivenUp+p.GivenUp, s.Failures+p.Failures, s.Rate+p.Rate
	s.Checkpoint, s.Progress = earlier(s.Checkpoint, p.Checkpoint), min(s.Progress, p.Progress)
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
