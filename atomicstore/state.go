package atomicstore

import (
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/typed"
)

// scopeState is the state computed from a stream up to a certain event. It is immutable once other goroutines see it.
type scopeState struct {
	engine.Entry
	folded
	isDeleted bool              // the stream was deleted, and has no new event yet
	isPartial bool              // an event was skipped or could not be decoded
	progress  *snapshotProgress // tracks when the next snapshot is due; shared by all copies of this state

	earlierStates engine.EarlierStates[*scopeState]
}

// snapshotProgress holds what is needed to decide when a stream's next snapshot is due, and to compute it.
type snapshotProgress struct {
	atomic.Int64 // the number of the last event that is in a snapshot, or -1
	// read is the state from which we compute the next snapshot. It has only events that we read from the server. Our
	// latest state will not do, because our own writes are in it with local timestamps instead of the server's.
	read atomic.Pointer[scopeState]
}

func newScopeState(m engine.Watermark, state any) *scopeState {
	p := &scopeState{Entry: engine.Entry{Watermark: m}, folded: folded{state: state}, progress: new(snapshotProgress)}
	p.progress.Store(m.Last)
	p.earlierStates = engine.NewEarlierStates[*scopeState]()
	return p
}

// copy returns a shallow copy to which events can be added.
func (p *scopeState) copy() scopeState {
	next := *p
	next.share()
	return next
}

// asEarlier returns a copy for the earlierStates of a later state.
func (p *scopeState) asEarlier() *scopeState {
	earlier := p.copy()
	earlier.earlierStates = engine.EarlierStates[*scopeState]{}
	return &earlier
}

// addNew updates the state p with events that are about to be appended.
func (s *scopes) addNew(p *scopeState, events []typed.Event[any]) error {
	for _, e := range events {
		if err := s.add(p, e, true); err != nil {
			return err
		}
	}
	return nil
}

// add updates the state p in place with the next event, so p must not be shared with other goroutines. The isNew flag
// marks an event that is not stored yet.
func (s *scopes) add(p *scopeState, e typed.Event[any], isNew bool) error {
	if s.isFolded && p.earlierStates.IsDue(p.Last) {
		p.earlierStates.Add(p.asEarlier())
		p.share()
	}

	p.isDeleted = false
	p.Include(e.Original())
	return s.apply(&p.folded, e, isNew)
}
