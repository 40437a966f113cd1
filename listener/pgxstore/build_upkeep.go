package pgxstore

import (
	"context"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

const (
	usedEvery = 15 * time.Second   // how often a process records that it uses a build
	keptFor   = 7 * 24 * time.Hour // how long an unused build waits for a rollback
	dropEvery = time.Hour          // how often a listener looks for unused builds
)

// keepUp runs beside the listener until ctx is done. It returns an error only if the build must never be served.
func (b *build) keepUp(ctx context.Context) error {
	stop := parallel.Start(ctx, func(marking context.Context) {
		for ; marking.Err() == nil; _ = pause.For(marking, usedEvery) {
			b.markUsed(marking)
		}
	})
	defer stop()

	// This completes a new build even if nobody asks for it. The listener itself reports why it does not catch up.
	for b.view.CheckReady(ctx) != nil {
		if err := b.refused(); err != nil {
			return err
		}
		if pause.For(ctx, time.Second) != nil {
			return nil
		}
	}

	for ; ctx.Err() == nil; _ = pause.For(ctx, dropEvery) {
		b.dropOld(ctx)
	}
	return nil
}

// markUsed keeps the build from being dropped. Of many processes, only one writes. A failure does no harm for a week,
// and the listener and the queries meet the same outage.
func (b *build) markUsed(ctx context.Context) {
	b.usedAt.Store(time.Now().Unix())

	ctx, cancel := context.WithTimeout(ctx, usedEvery)
	defer cancel()
	_, _ = b.update(ctx, `used = now()`, `used < now() - $2::bigint * interval '1 ms'`, (usedEvery / 2).Milliseconds())
}

// markQueried calls markUsed if that is due, without making the query wait.
func (b *build) markQueried(ctx context.Context) {
	last, now := b.usedAt.Load(), time.Now().Unix()
	isDue := now < last || now >= last+int64(usedEvery.Seconds())
	if isDue && b.usedAt.CompareAndSwap(last, now) {
		go b.markUsed(context.WithoutCancel(ctx))
	}
}

// dropOld drops the builds that were not used for a week, because no erasure reaches them.
func (b *build) dropOld(ctx context.Context) {
	dropped, spared, err := b.dropUnused(ctx, keptFor, b.model.categories)
	if len(dropped) > 0 {
		b.log.InfoContext(ctx, "dropped the builds of a read model that were not used for a week", slog.Any("schemas", dropped))
	}

	switch {
	case ctx.Err() != nil:
	case len(spared) > 0:
		b.log.WarnContext(ctx, "a read model keeps builds that were not used for a week, and may have erased data",
			slog.Any("schemas", spared), slog.Any("err", err),
			slog.String("advice", "remove what depends on them, and call Build.DropUnused with the role that owns them"))
	case err != nil:
		b.log.WarnContext(ctx, "cannot clean up after the unused builds of a read model", slog.Any("err", err))
	}
}
