package transport

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/retry"
)

// retryLoop is the state of an operation that is retried on the goroutine of its caller, because it has more to do
// between two attempts than to send its request again.
type retryLoop struct {
	t      *Transport
	budget retry.Budget
	conn   *connection // the connection of the last attempt, which the operation sets
}

func (t *Transport) newRetryLoop() retryLoop { return retryLoop{t: t, budget: t.NewBudget()} }

// awaitRetry charges an attempt that has failed with cause to the budget, and waits until the next one is due. If there
// is no next one, it returns the error of the operation, which wraps cause.
//
// A new connection may lead to a healthy server, so it ends the wait.
func (l *retryLoop) awaitRetry(ctx context.Context, cause error, end ending) error {
	delay, mayRetry := l.budget.Next(l.t.Policy, end.needsBackoff())
	if !mayRetry {
		return exhausted(cause)
	}
	if !end.needsBackoff() {
		return nil
	}

	timer := time.NewTimer(delay)
	defer timer.Stop()

	for {
		state, changed := l.t.State()
		live := l.t.live.Load()
		hasMoved := live != nil && live != l.conn
		if hasMoved || state.Phase == Closed {
			return nil
		}

		select {
		case <-changed:
		case <-timer.C:
			return nil
		case <-ctx.Done():
			return pause.ContextError(ctx, cause)
		}
	}
}
