package observe

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// readinessTimeout limits one readiness check, which waits for the listener to handle all events stored before the
// check began. So a read model that lags by up to this much can still pass as ready.
const readinessTimeout = 10 * time.Second

// Readiness remembers whether a read model has ever caught up, apart from held events. Its checks run in the
// background, because on a slow network a check takes longer than a readiness probe may. It is safe for concurrent use.
type Readiness struct {
	view    *View
	isReady atomic.Bool

	mu     sync.Mutex
	check  context.Context //nolint:containedctx // done once the latest check is over; nil before the first
	reason error           // why the last check that is over has failed
}

// NewReadiness returns a Readiness for the listener that v observes. It makes no request.
func NewReadiness(v *View) *Readiness { return &Readiness{view: v} }

// Name returns the name of the listener.
func (r *Readiness) Name() string { return r.view.cfg.Name }

// StartCheck starts a check in the background, unless a check is running or has succeeded. Canceling ctx does not stop
// it.
func (r *Readiness) StartCheck(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()

	isRunning := r.check != nil && r.check.Err() == nil
	if isRunning || r.isReady.Load() {
		return
	}

	check, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r.check = check
	go func() {
		defer cancel()
		r.run(check)
	}()
}

func (r *Readiness) run(ctx context.Context) {
	cfg := r.view.cfg
	isAdvancing, err := r.view.checkReady(ctx)
	if err != nil && !errors.Is(err, eventstore.ErrClosed) {
		level := slog.LevelWarn
		if isAdvancing { // that is normal during a rebuild
			level = slog.LevelInfo
		}
		cfg.Logger.LogAttrs(ctx, level, "a read model is not ready",
			slog.String("listener", cfg.Name), slog.Any("err", r.view.wrapError("catch up", err)))
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.reason = err
	r.isReady.Store(err == nil)
}

// CheckReady makes one check of a Readiness in the caller's goroutine, and logs nothing.
func (v *View) CheckReady(ctx context.Context) error {
	_, err := v.checkReady(ctx)
	return err
}

// checkReady also reports whether the read model has made progress during the check.
func (v *View) checkReady(ctx context.Context) (isAdvancing bool, _ error) {
	var first, last float64 // the fraction of the stream that was handled at the first poll, and at the latest
	isMeasured := false
	lacks := func(ctx context.Context, m *measurement, goal *searchResult) error {
		last = progress.Fraction(m.model.At.Checkpoint, m.end)
		if !isMeasured {
			first = last
			isMeasured = true
		}
		return v.lacksIgnoringHeld(ctx, m, goal)
	}

	err := timing.WhileOpen(ctx, v.cfg.Client, func(ctx context.Context) error {
		limited, cancel := context.WithTimeout(ctx, readinessTimeout)
		defer cancel()

		if err := v.catchUp(limited, lacks); err != nil {
			return err
		}
		return v.awaitComplete(ctx)
	})
	return last > first, err
}

// awaitComplete waits until the build of a model that has caught up is known to lack no event. That can take as long as
// reading all its events.
func (v *View) awaitComplete(ctx context.Context) error {
	if v.cfg.Model == nil {
		return nil
	}
	return v.cfg.Model.Complete(ctx)
}

// IsReady reports whether a check has succeeded.
func (r *Readiness) IsReady() bool { return r.isReady.Load() }

// Reason returns the error of the last check that is over.
func (r *Readiness) Reason() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reason
}

// Await waits until the check is over or ctx is done, and reports whether the model is ready. Call StartCheck first.
func (r *Readiness) Await(ctx context.Context) bool {
	r.mu.Lock()
	check := r.check
	r.mu.Unlock()
	_ = timing.Await(ctx, check.Done())
	return r.isReady.Load()
}
