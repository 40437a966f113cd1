package saga

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// takeover brings the roster and the checkpoints in line with the steps of this release, once it has the lease.
//
// A step's own checkpoint is stored before its listener moves, and is removed only after that, so a crash in between
// does no harm. A replica that has lost the lease cannot remove one, because its successor changes the roster first if
// it has other steps.
type takeover struct {
	saga  *Saga
	lease sagalink.Store

	own     map[string]string     // the listener of each of our steps
	stepsAt eventstore.Checkpoint // where the lane of steps continues
}

// moveListeners runs before the listeners load their checkpoints.
func (t *takeover) moveListeners(ctx context.Context) error {
	s := t.saga
	stores, err := t.fence(ctx)
	if err != nil {
		return err
	}

	loaded, err := s.roster.load(ctx)
	if err != nil {
		return err
	}
	if loaded.Origin != s.roster.origin {
		return errOtherLog
	}

	own, err := s.listenersOfSteps(loaded)
	if err != nil {
		return err
	}
	stored, err := t.loadProgress(ctx, loaded, stores)
	if err != nil {
		return err
	}

	next, moves := loaded.takenOver(own, stored)
	if next, err = s.roster.replace(ctx, loaded, next); err != nil {
		return err
	}

	for name, to := range moves {
		if err := stores[name].Save(ctx, name, to); err != nil {
			return err
		}
		stored[name] = sagalink.Progress{At: to}
	}

	t.own = own
	t.stepsAt = stored[s.steps.name].At
	s.roster.current.Store(next)
	return nil
}

var errOtherLog = fmt.Errorf("%w: the records of the saga have changed since New, as after a restore or a move to another server: "+
	"start the program again", eventstore.ErrHistoryChanged)

// fence keeps other replicas from saving the checkpoints of our lanes, and returns the stores through which we can.
func (t *takeover) fence(ctx context.Context) (map[string]sagalink.Store, error) {
	stores := map[string]sagalink.Store{t.saga.steps.name: t.lease}
	for _, l := range t.saga.calls {
		store, err := l.listener.Fence(ctx)
		if err != nil {
			return nil, err
		}
		stores[l.name] = store
	}

	if len(t.saga.calls) == 0 {
		return stores, nil
	}
	return stores, t.confirm(ctx)
}

// confirm fails if another replica has taken the lease.
func (t *takeover) confirm(ctx context.Context) error {
	if lease, isLeased := t.lease.(listener.Lease); isLeased {
		return lease.Renew(ctx)
	}
	return nil
}

// listenersOfSteps returns the listener of each step of this release, by its name in the roster.
func (s *Saga) listenersOfSteps(r *roster) (map[string]string, error) {
	own := make(map[string]string)
	for _, l := range s.usedLanes() {
		for _, st := range l.steps {
			name, _ := r.find(st)
			if !hasKey(r.Steps, name) {
				return nil, errOtherLog
			}
			own[name] = l.name
		}
	}
	return own, nil
}

// loadProgress returns the progress of our listeners and of those that the roster names, if they have a checkpoint.
func (t *takeover) loadProgress(ctx context.Context, r *roster, stores map[string]sagalink.Store) (map[string]sagalink.Progress, error) {
	s := t.saga
	lanes := make(map[string]*lane)
	for _, e := range r.Steps {
		if e.Listener != "" {
			lanes[e.Listener] = &lane{saga: s, name: e.Listener}
		}
	}
	if hasKey(lanes, s.steps.name) {
		lanes[s.steps.name] = s.steps
	}
	for _, l := range s.usedLanes() {
		lanes[l.name] = l
	}

	stored := make(map[string]sagalink.Progress)
	for name, l := range lanes {
		store := stores[name]
		if store == nil { // only another release has this lane
			store = s.cfg.Store
			if err := l.createListener(); err != nil {
				return nil, err
			}
		}

		progress, exists, err := l.storedProgress(ctx, store)
		if err != nil {
			return nil, err
		}
		if exists {
			stored[name] = progress
		}
	}
	return stored, nil
}

// storedProgress loads the progress of a lane. The checkpoint End, which a program can save, becomes the end of the
// log.
func (l *lane) storedProgress(ctx context.Context, store sagalink.Store) (_ sagalink.Progress, exists bool, _ error) {
	progress, exists, err := l.listener.Stored(ctx, store)
	if err != nil || !progress.At.IsEnd() {
		return progress, exists, err
	}

	end, err := l.saga.server.lastOfLog(ctx)
	return sagalink.Progress{At: end.Checkpoint()}, true, err
}

// settle removes the own checkpoints of our steps as their listeners reach them, until none is left or ctx is done.
func (t *takeover) settle(ctx context.Context) {
	backoff := pause.Doubling(10*time.Millisecond, 2*time.Second)
	for ctx.Err() == nil {
		var isDone bool
		err := t.saga.retry(ctx, "update the record of its steps", func(ctx context.Context) (err error) {
			isDone, err = t.settleOnce(ctx)
			return err
		})
		if isDone || err != nil {
			t.warnOfEnd(ctx, err)
			return
		}

		_ = pause.For(ctx, backoff.NextBackOff())
	}
}

func (t *takeover) settleOnce(ctx context.Context) (isDone bool, _ error) {
	s := t.saga
	current := s.roster.current.Load()

	reached := make(map[string]eventstore.Checkpoint)
	for _, l := range s.usedLanes() {
		if !current.awaits(l.name) {
			continue
		}
		at, err := l.listener.Reached(ctx)
		if err != nil {
			return false, err
		}
		reached[l.name] = at
	}
	if current.settled(t.own, reached).equals(current) {
		return len(reached) == 0, nil
	}

	loaded, err := s.roster.load(ctx)
	if err != nil {
		return false, err
	}
	if err := t.confirm(ctx); err != nil {
		return false, err
	}
	if _, err := s.roster.replace(ctx, loaded, loaded.settled(t.own, reached)); err != nil {
		return false, err
	}

	s.roster.current.Store(current.settled(t.own, reached))
	return false, nil
}

// findLastMark spares the steps a read for each command, until the lease is lost.
func (t *takeover) findLastMark(ctx context.Context) {
	find := func(ctx context.Context) error { return t.saga.marks.findLast(ctx, t.stepsAt) }
	t.warnOfEnd(ctx, t.saga.retry(ctx, "search for decisions without events", find))
}

// warnOfEnd logs why background work has given up. The saga stays correct without it, and the next takeover repeats it.
func (t *takeover) warnOfEnd(ctx context.Context, err error) {
	isStop := ctx.Err() != nil || errors.Is(err, eventstore.ErrClosed) || errors.Is(err, listener.ErrFenced)
	if err != nil && !isStop {
		t.saga.logger().WarnContext(ctx, "a saga cannot finish its takeover, but continues", slog.Any("err", err))
	}
}
