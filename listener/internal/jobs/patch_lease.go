package jobs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/sqlerr"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/handler"
	"github.com/goeventstore/eventstore/listener/internal/lease"
	"github.com/goeventstore/eventstore/listener/internal/runner"
)

// Patch implements Listener.RunPatch during a pause. checkpoint is the one that Pause returns.
//
// An instance that handled events meanwhile would have its rows overwritten with older ones. So the patch holds all
// leases. If it loses one, it gets it again, and continues only if no checkpoint has moved.
func (l Listener) Patch(
	ctx context.Context, cfg PatchConfig, checkpoint eventstore.Checkpoint, h handler.Handler,
) (eventstore.Checkpoint, error) {
	p := newPatch(l, cfg, h)
	if !p.cfg.HasLeases() && l.Partitions == nil {
		err := p.run(ctx, checkpoint)
		return p.at(), err
	}

	var first []eventstore.Checkpoint
	work := func(ctx context.Context) error {
		positions, err := l.StateStore.Positions(ctx)
		if err != nil {
			return errkind.FromStore(err)
		}
		if first != nil && !slices.Equal(positions, first) {
			return errOvertaken
		}
		first = positions

		// Our checkpoint may be stale, as another instance may have run since. Use the furthest one that is stored.
		latest := checkpoint
		for _, at := range positions {
			latest = ordering.Later(latest, at)
		}
		if l.Partitions != nil && cfg.Until.IsStart() {
			p.upTo = positions
		}
		return p.run(ctx, latest)
	}

	attempt := func() error { return l.whileLeased(ctx, work) }
	err := attempt()
	for errors.Is(err, errLeaseEnded) { // start over after losing a lease, usually in a store outage
		err = l.Head.UntilStoreWorks(ctx, attempt)
	}
	return p.at(), err
}

var (
	errLeaseEnded = errors.New("a lease has ended")
	errOvertaken  = errors.New("the patch has lost its lease, and another instance has handled events since; " +
		"start a new patch on that instance, from the returned checkpoint and under another name")
)

// whileLeased takes the leases of all runners, so that no other process can handle their events, and then runs the
// callback. It returns errLeaseEnded if a lease is lost before the callback completes. If the store denies access to a
// lease or is read-only, it logs a warning and runs the callback anyway.
func (l Listener) whileLeased(ctx context.Context, work func(context.Context) error) error {
	cfg := l.Settings
	if !cfg.HasLeases() {
		return work(ctx)
	}

	leased, lose := context.WithCancelCause(ctx)
	defer lose(nil)
	runners := append([]*runner.Runner{l.Head}, l.Partitions...)
	releases := make([]func(), len(runners))
	defer func() {
		for _, f := range releases {
			if f != nil {
				f()
			}
		}
	}()

	err := parallel.Range(ctx, len(runners), len(runners), func(ctx context.Context, i int) (err error) {
		releases[i], err = runners[i].Lease().Borrow(ctx, func() { lose(errLeaseEnded) })
		return err
	})
	switch {
	case errors.Is(err, lease.ErrTaken):
		return fmt.Errorf("%w, and the patch could overwrite their rows; call RunPatch on that instance, or stop it first", err)
	case errors.Is(err, eventstore.ErrAccessDenied) || errors.Is(err, eventstore.ErrReadOnly) ||
		sqlerr.IsDenied(err) || sqlerr.IsReadOnly(err):
		cfg.Logger.WarnContext(ctx, "a patch runs without the lease, so make sure that no instance is handling events",
			slog.String("listener", cfg.Name), slog.Any("err", err))
	case err != nil:
		return err
	}

	err = work(leased)
	if err != nil && ctx.Err() == nil && leased.Err() != nil {
		return errLeaseEnded
	}
	return err
}
