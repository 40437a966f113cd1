// Package observe says how far a read model is, for Status, Check and CatchUp. It also works for a listener that runs in another
// process, or not at all.
//
//   - It never writes to the store or the server, and never waits for a runner.
//   - Every position comes from locate, which chooses between what a runner has in memory and what the store has.
//   - Check and CatchUp count a position only once it is known to belong to the history of the server.
package observe

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/panics"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// Runner is what can be observed of one runner.
type Runner struct {
	Settings *settings.Settings
	Tracker  *progress.Tracker
	Held     *held.Log
}

// View observes one listener. Its methods are safe for concurrent use.
type View struct {
	cfg    *settings.Settings
	keeper *states.Keeper
	head   Runner
	parts  []Runner
	finder finder

	refreshing  sync.Mutex      // guards the fields below
	state       <-chan struct{} // Snapshot.Changed at the last refresh
	freshUntil  time.Time
	endedAt     time.Time // of the last refresh
	hasTimedOut bool      // the last refresh
}

// New takes the runner under Config.Name, and those of the partitions if there are any.
func New(keeper *states.Keeper, head Runner, parts []Runner) *View {
	return &View{cfg: head.Settings, keeper: keeper, head: head, parts: parts, finder: finder{cfg: head.Settings}}
}

// Head returns the runner under Config.Name.
func (v *View) Head() Runner { return v.head }

// Runners returns those that handle events: the partitions, or else the head.
func (v *View) Runners() []Runner {
	if len(v.parts) == 0 {
		return []Runner{v.head}
	}
	return v.parts
}

// Position says how far one runner is. Every event before it is handled, skipped or held.
type Position struct {
	At history.Point
	// DoubtfulMark is the mark of At, or zero if the runner has seen its record on the present connection.
	DoubtfulMark history.Mark

	ref checkpoints.HeldRef
	set *held.Set // nil if it must be read from log
	log *held.Log
}

// Held returns the held events. For a position from the store, that can take a request.
func (p *Position) Held(ctx context.Context) (*held.Set, error) {
	if p.set != nil {
		return p.set, nil
	}
	return p.log.Named(ctx, p.ref)
}

// Locate returns the position of each runner, from memory while it is subscribed in this process, and otherwise from the store.
func (v *View) Locate(ctx context.Context, runners []Runner) ([]Position, error) {
	loadWhole := v.keeper.LoadWhole // for a runner that stops during this call
	needsStore := slices.ContainsFunc(runners, func(r Runner) bool { return !r.Tracker.Snapshot().IsSubscribed })
	if needsStore {
		whole, err := loadWhole(ctx)
		loadWhole = func(context.Context) (states.Own, error) { return whole, err }
	}
	positions := make([]Position, len(runners))
	err := InEach(ctx, len(runners), func(ctx context.Context, i int) (err error) {
		positions[i], err = v.locate(ctx, runners[i], true, loadWhole)
		return err
	})
	return positions, err
}

// locate lets its caller load the state of the whole listener once for all partitions.
func (v *View) locate(ctx context.Context, r Runner, trustsMemory bool, loadWhole func(context.Context) (states.Own, error)) (Position, error) {
	now := r.Tracker.Snapshot()
	if now.IsSubscribed && trustsMemory {
		doubtful := now.DoubtfulMark(v.cfg.Client.Transport().Connection())
		return Position{At: now.At, DoubtfulMark: doubtful, ref: now.Held.Ref(), set: now.Held}, nil
	}
	own, err := loadWhole(ctx)
	log := v.head.Held // until the split, the listener's state is that of each partition
	if err == nil && own.Layout.IsSplit() {
		own, err = v.keeper.LoadPartition(ctx, r.Settings.Partition(), &own)
		log = r.Held
	}
	return Position{At: own.At, DoubtfulMark: own.At.Mark, ref: own.Held, log: log}, err
}

// loadModel returns the state of the whole read model.
func (v *View) loadModel(ctx context.Context) (*progress.Model, error) {
	if len(v.parts) == 0 {
		return v.loadOne(ctx, v.head, v.keeper.LoadWhole)
	}
	whole, err := v.keeper.LoadWhole(ctx)
	if err != nil {
		return nil, err
	}
	if !whole.Layout.IsSplit() {
		return v.modelAt(ctx, &Position{At: whole.At, ref: whole.Held, log: v.head.Held})
	}
	points := make([]history.Point, len(v.parts))
	sets := make([]*held.Set, len(v.parts))
	err = InEach(ctx, len(v.parts), func(ctx context.Context, i int) error {
		part, err := v.loadOne(ctx, v.parts[i], func(context.Context) (states.Own, error) { return whole, nil })
		if err == nil {
			points[i], sets[i] = part.At, part.Held
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	slowest := eventstore.End
	for _, at := range points {
		slowest = ordering.Earlier(slowest, at.Checkpoint)
	}
	return &progress.Model{At: history.Point{Checkpoint: slowest}, Held: held.Union(sets), Parts: points}, nil
}

// loadOne returns the part of the read model that one runner builds. With transactions only the store knows that, because another
// process may just have reset it.
func (v *View) loadOne(ctx context.Context, r Runner, loadWhole func(context.Context) (states.Own, error)) (*progress.Model, error) {
	p, err := v.locate(ctx, r, !v.cfg.IsTx, loadWhole)
	if err != nil {
		return nil, err
	}
	return v.modelAt(ctx, &p)
}

// modelAt refuses held events that this instance could not continue. Otherwise a rollout would take it for ready, and stop the
// instances that can. A listener that only observes does not depend on their keys.
func (v *View) modelAt(ctx context.Context, p *Position) (*progress.Model, error) {
	set, err := p.Held(ctx)
	now := v.head.Tracker.Snapshot()
	wasStarted := now.IsRunning || now.RunErr != nil
	if err == nil && wasStarted {
		err = set.CheckKey(v.cfg)
	}
	if err != nil {
		return nil, err
	}
	return &progress.Model{At: p.At, Held: set}, nil
}

// InEach calls f for the numbers below n at once. The first error ends the other calls, unless it is ErrHeld, which says that nothing
// else is missing.
func InEach(ctx context.Context, n int, f func(context.Context, int) error) error {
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
				if errors.Is(err, errkind.ErrHeld) {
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
