package atomicstore

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// runValidation calls the application's validation callback with a timeout, and returns the callback's error as its
// first result. If the call times out or is interrupted, it reports that in the second result instead.
func (r *request) runValidation(parent context.Context, t *engine.Turn[round]) (rejection, late error) {
	ctx := &validationContext{parent: parent, deadline: time.Now().Add(r.cfg.Timeout), key: validating{r.scopes, r.scope}}
	defer ctx.end()

	if parent.Err() == nil && !r.calls.isClosed.Load() {
		// Requests take turns, so without a limit a validation that hangs would block all others for the scope.
		t.CallWithin(ctx, func() { rejection = r.validate(ctx, r.own(&r.after.folded)) }) //nolint:contextcheck // ctx wraps parent
	}

	switch {
	case r.calls.isClosed.Load():
		return nil, errClosed
	case parent.Err() != nil:
		return nil, pause.ContextError(parent, nil)
	case time.Until(ctx.deadline) <= 0:
		return nil, fmt.Errorf("%w: no answer within %v", ErrValidationTimeout, r.cfg.Timeout)
	}
	return rejection, nil
}

// validating is a context key that is set while a validation callback runs. It lets the store return an error if the
// callback tries to write to the very stream that it is validating.
type validating struct {
	store *scopes
	scope string
}

// validationContext is the context of one call of a validation. Most validations only look at the events, so it makes
// the real context, with its timer, only when one of its methods is called.
type validationContext struct {
	parent   context.Context //nolint:containedctx // of the request
	deadline time.Time
	key      validating

	mu       sync.Mutex
	made     context.Context //nolint:containedctx // nil until it is needed
	cancel   context.CancelFunc
	hasEnded bool
}

func (v *validationContext) Deadline() (time.Time, bool) { return v.get().Deadline() }
func (v *validationContext) Done() <-chan struct{}       { return v.get().Done() }
func (v *validationContext) Err() error                  { return v.get().Err() }
func (v *validationContext) Value(key any) any           { return v.get().Value(key) }

func (v *validationContext) get() context.Context {
	v.mu.Lock()
	defer v.mu.Unlock()

	if v.made == nil {
		marked := context.WithValue(v.parent, v.key, true)
		v.made, v.cancel = context.WithDeadlineCause(marked, v.deadline, ErrValidationTimeout)
		if v.hasEnded {
			v.cancel()
		}
	}
	return v.made
}

// end cancels the context, also for a goroutine of the validation that has yet to use it.
func (v *validationContext) end() {
	v.mu.Lock()
	v.hasEnded = true
	cancel := v.cancel
	v.mu.Unlock()

	if cancel != nil {
		cancel()
	}
}
