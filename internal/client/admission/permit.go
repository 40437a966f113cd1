package admission

import (
	"context"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// Permit records what one operation or request has taken of the limits. Its owner must call Release once, even if
// taking something has failed. A copy passes that duty on.
type Permit struct {
	limits     *Limits
	isAdmitted bool
	hasSlot    bool
	bytes      int64 // of Limits.bytes
	window     int64 // of Limits.pages
}

// NewPermit returns a permit that has nothing yet.
func (l *Limits) NewPermit() Permit { return Permit{limits: l} }

// Admit makes Drain wait for the permit. It returns false once Drain has begun.
func (p *Permit) Admit() bool {
	p.limits.admitted.used.Add(1) // first, so that either Drain sees the operation, or we see Drain
	p.isAdmitted = true
	return !p.limits.IsDraining()
}

// TakeSlot takes one of the slots for operations in flight, and waits while all are taken.
func (p *Permit) TakeSlot(ctx context.Context) error {
	if ctx.Err() != nil {
		return pause.ContextError(ctx, nil)
	}

	if err := p.limits.inFlight.acquire(ctx, 1); err != nil {
		return slotError(ctx, err)
	}
	p.hasSlot = true
	return nil
}

// TakeWrite reserves the n bytes of the events of a write, and then takes a slot. The order matters, because a write
// that waits for bytes must not occupy a slot that a read could use.
func (p *Permit) TakeWrite(ctx context.Context, n int64) error {
	if err := p.limits.bytes.acquire(ctx, n); err != nil {
		return slotError(ctx, err)
	}
	p.bytes = n
	return p.TakeSlot(ctx)
}

// TakePage reserves n bytes of PageWindow for the read of a page, and then takes a slot. It waits for both.
func (p *Permit) TakePage(ctx context.Context, n int64) error {
	if n > 0 {
		if err := p.limits.pages.acquire(ctx, n); err != nil {
			return slotError(ctx, err)
		}
	}
	p.window = n
	return p.TakeSlot(ctx)
}

// TryTakePage reserves n bytes of PageWindow and takes a slot without waiting. It reports whether it has got both.
func (p *Permit) TryTakePage(n int64) bool {
	if n > 0 && !p.limits.pages.tryAcquire(n) {
		return false
	}
	p.window = n
	p.hasSlot = !p.limits.IsDraining() && p.limits.inFlight.tryAcquire(1)
	return p.hasSlot
}

// Release gives back all that the permit has taken.
func (p *Permit) Release() {
	if p.hasSlot {
		p.limits.inFlight.release(1)
	}
	if p.bytes > 0 {
		p.limits.bytes.release(p.bytes)
	}
	if p.window > 0 {
		p.limits.pages.release(p.window)
	}
	if p.isAdmitted {
		p.limits.admitted.release(1)
	}
}
