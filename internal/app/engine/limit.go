package engine

import "context"

// limit is the context of a running Turn.CallWithin. Engine.mu guards it.
type limit struct {
	ctx  context.Context //nolint:containedctx // of that call; nil outside it
	stop func() bool     // ends the watching of ctx; nil until another caller waits
}

// CallWithin calls application code, for which the other callers wait only until ctx is done. If that is the case
// afterward, Decide must return an error, because it may have lost its turn. The engine does not call the methods of
// ctx unless another caller wants the stream.
func (t *Turn[S]) CallWithin(ctx context.Context, f func()) {
	t.engine.beginLimit(ctx, t.caller)
	defer t.engine.endLimit(t.caller)
	f()
}

func (e *Engine[S]) beginLimit(ctx context.Context, c *caller[S]) {
	e.mu.Lock()
	defer e.mu.Unlock()

	c.limit.ctx = ctx //nolint:fatcontext // endLimit removes it again
	if q := e.queues[c.Stream]; q != nil && q.watch != nil {
		e.enforceLimit(c)
	}
}

// enforceLimit makes a caller leave when the context of its CallWithin is done. It needs Engine.mu.
func (e *Engine[S]) enforceLimit(c *caller[S]) {
	if c.limit.ctx != nil && c.limit.stop == nil {
		c.limit.stop = context.AfterFunc(c.limit.ctx, func() { e.leave(c) })
	}
}

func (e *Engine[S]) endLimit(c *caller[S]) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if c.limit.stop != nil {
		c.limit.stop()
	}
	c.limit = limit{}
}
