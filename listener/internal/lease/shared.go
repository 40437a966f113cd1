package lease

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// This file lets the listeners of a saga share one lease; see sagalink.Role.

// lead calls Work.Follow. In the leader of a saga, it lets the members work for as long.
func (m *Manager) lead(ctx context.Context, store settings.Store) error {
	role := &m.cfg.Role
	if role.Lead == nil {
		return m.work.Follow(ctx, store)
	}

	end, err := role.Lead(ctx, store)
	if err != nil {
		return timing.UnlessCanceled(ctx, errkind.FromStore(err))
	}
	defer end()

	if role.IsIdle {
		m.tracker.SetState(progress.Idle)
		<-ctx.Done()
		return nil
	}

	for {
		err := m.work.Follow(ctx, store)
		if !m.isHandover(err) || role.MayHandOver() || pause.For(ctx, shortWait) != nil {
			return err
		}
	}
}

// runMember calls Work.Follow whenever the leader has the lease. It returns when the work stops for another reason than
// a lost lease.
func (m *Manager) runMember(ctx context.Context) error {
	backoff := pause.Endless(m.cfg.Backoff())
	for {
		isTermOver, err := m.serveTerm(ctx)
		isLost := errors.Is(err, errkind.ErrNoLease)
		switch {
		case ctx.Err() != nil && isLost:
			return nil
		case ctx.Err() != nil:
			return timing.UnlessCanceled(ctx, err)
		case isTermOver: // the next holder of the lease repeats what we may have failed to save
			backoff.Reset()
			continue
		case !isLost:
			return err
		}

		m.tracker.SetState(progress.Waiting)
		m.tracker.RecordProblem(problems.LeaseFails, err)
		_ = pause.For(ctx, backoff.NextBackOff())
	}
}

// serveTerm waits until the leader has the lease, and handles events until the leader's term ends or the work stops.
func (m *Manager) serveTerm(ctx context.Context) (isTermOver bool, _ error) {
	term, leave, err := m.join(ctx)
	if err != nil {
		return false, err
	}
	defer leave()
	m.problems.Forget(problems.LeaseTaken)

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(term, func() { cancel(context.Cause(term)) })()

	err = m.followFenced(ctx)
	return term.Err() != nil, err
}

// join waits for a term of the leader. Meanwhile it shows whether the leader is a healthy standby, because a program does
// not see a leader that is idle.
func (m *Manager) join(ctx context.Context) (term context.Context, leave func(), _ error) {
	m.tracker.SetState(progress.Waiting)
	for {
		waiting, cancel := context.WithTimeout(ctx, shortWait)
		term, leave, err := m.cfg.Role.Join(waiting)
		cancel()
		if ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
			return term, leave, err
		}

		m.problems.Forget(problems.HandlerFails, problems.HoldsTooMany, problems.EventsHeld, problems.StoreFails, problems.StreamFails)
		if err := m.cfg.Role.LeaderError(); err != nil {
			m.problems.Forget(problems.LeaseTaken)
			m.tracker.RecordProblem(problems.LeaseFails, err)
			continue
		}

		m.problems.Clear(problems.LeaseFails)
		m.tracker.SetError(nil)
		m.problems.ReportWait(slog.LevelInfo, fmt.Sprintf("it works under the lease of %q", m.cfg.Role.Leader))
	}
}

func (m *Manager) followFenced(ctx context.Context) error {
	store, err := Fence(ctx, m.cfg)
	if err != nil {
		return m.wrapAcquireError(err)
	}
	m.problems.Clear(problems.LeaseFails)

	err = m.work.Follow(ctx, store)

	isLost := errors.Is(err, errkind.ErrNoLease) || errors.Is(context.Cause(ctx), errkind.ErrNoLease)
	if lease, isLeased := store.(settings.Lease); isLeased && !isLost {
		release(context.WithValue(ctx, failedKey{}, err), lease)
	}
	return err
}

// Fence implements sagalink.Listener. Only the holder of the leader's lease calls it, so the member's own lease need not
// be waited for. All instances hold that lease under one name, and may reclaim it.
func Fence(ctx context.Context, cfg *settings.Settings) (settings.Store, error) {
	if !cfg.HasLeases() {
		return cfg.Store, nil
	}

	call := acquireCall{mayReclaim: true, lastToken: new(uuid.UUID)}
	owner := "the holder of the lease of " + cfg.Role.Leader
	return cfg.Acquire(call.in(bookkeeping.Mark(ctx)), cfg.CheckpointName(), owner, cfg.LeaseTTL)
}
