package atomicstore

import (
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/app/engine"
)

// scopeState is the state computed from a stream up to a certain event. It is immutable once other goroutines see it.
type scopeState struct {
	engine.Entry
	folded
	isDeleted bool // the stream was deleted, and has no new event yet
	// saved is the number of the last event that is in a snapshot, or -1. All copies of this state share it.
	saved *atomic.Int64
}

func newScopeState(m engine.Watermark, state any) *scopeState {
	p := &scopeState{Entry: engine.Entry{Watermark: m}, folded: folded{state: state}, saved: new(atomic.Int64)}
	p.saved.Store(m.Last)
	return p
}

// copy returns a shallow copy to which events can be added.
func (p *scopeState) copy() *scopeState {
	next := *p
	next.ownsState = false // p has the memory of the state too
	return &next
}
