package projections

import (
	"slices"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// switchState holds whether a projection is running, and its statistics. It is kept only in memory, so a restart
// forgets that a projection was stopped.
type switchState struct {
	// These fields need no lock, because only the Run goroutine uses them.
	running bool
	epoch   int64          // changes each time the projection is reset, to tell new output from old
	from    store.Position // the projection has already indexed all events before this position

	// Projector.mu guards these fields.
	enabled      bool
	version      int64 // incremented by every request to start or stop the projection
	shownVersion int64 // the copy of version that clients see; updated only when the projection starts
	events       int64 // how many events the projection has processed since it was last started
	position     int64 // the commit position up to which the projection has read the log
	startedAt    int64 // the position when the projection was last started, or -1 for the start of the log
}

func newSwitch() switchState {
	return switchState{running: true, epoch: firstEpoch, enabled: true, version: 1, shownVersion: 1, position: -1, startedAt: -1}
}

// applySwitches carries out the pending requests to stop, start or reset projections. When a stopped projection is
// started, the projector rewinds to the position where that projection stopped.
func (p *Projector) applySwitches() error {
	p.mu.Lock()
	defer p.mu.Unlock()

	if !p.switchesChanged {
		return nil
	}
	p.switchesChanged = false

	for i := range p.switches {
		switch s := &p.switches[i]; {
		case s.running && !s.enabled:
			s.running = false
			s.from = laterOf(s.from, p.next)
		case !s.running && s.enabled:
			p.rewindTo(s.from)
			s.running = true
		}
	}
	return p.applyResets()
}

// rewindTo moves the log position that all projections share backward, so that one of them can catch up. Those that are
// running first record how far they got. Otherwise, they would process the same events again.
func (p *Projector) rewindTo(position store.Position) {
	for i := range p.switches {
		if s := &p.switches[i]; s.running {
			s.from = laterOf(s.from, p.next)
		}
	}
	if position.Before(p.next) {
		p.next = position
	}
}

func laterOf(a, b store.Position) store.Position {
	if a.Before(b) {
		return b
	}
	return a
}

// wants reports whether a projection is running and has not yet indexed the record.
func (p *Projector) wants(id id, r *store.Record) bool {
	s := &p.switches[id]
	return s.running && !r.Position().Before(s.from)
}

// Switch starts or stops a projection, which has to exist.
func (p *Projector) Switch(name string, run bool) {
	p.mu.Lock()
	s := &p.switches[slices.IndexFunc(projections[:], func(known projection) bool { return known.name == name })]
	s.version++
	if s.enabled != run {
		s.enabled = run
		p.switchesChanged = true
		if run {
			s.shownVersion = s.version
			s.events = 0
			s.startedAt = s.position
			p.indexed = -1 // nothing counts as indexed now, so Wait blocks until this projection catches up
		}
	}
	p.mu.Unlock()

	wake.Up(p.wake)
}

// Restart stops the projections that run, and starts them again.
func (p *Projector) Restart() {
	for _, s := range p.States() {
		if s.Running {
			p.Switch(s.Name, false)
			p.Switch(s.Name, true)
		}
	}
}

// State is the state of a projection.
type State struct {
	Name       string
	Running    bool
	Version    int64
	Epoch      int64 // -1 until the projection is reset
	Events     int64
	Position   store.Position // how far the projection has read the log
	Checkpoint store.Position // where a real server would continue after a restart
	Progress   float64        // in percent
}

// Status returns Running as the string that clients see.
func (s *State) Status() string {
	if s.Running {
		return "Running"
	}
	return "Stopped"
}

// States returns the states of all projections, in the order of a real server.
func (p *Projector) States() []State {
	tip := p.node.Store.Tip().Commit
	p.mu.Lock()
	defer p.mu.Unlock()

	var all []State
	for i := range p.switches {
		if !p.has(id(i)) {
			continue
		}

		s := &p.switches[i]
		epoch, _, _ := p.lastReset(id(i), tip) // the error is ignored here, because Run logs failures to read the store
		state := State{
			Name:       projections[i].name,
			Running:    s.enabled,
			Version:    s.shownVersion + max(epoch-1, 0),
			Epoch:      epoch,
			Events:     s.events,
			Position:   positionOf(s.position),
			Checkpoint: positionOf(s.startedAt),
			Progress:   100,
		}
		if !s.enabled {
			state.Checkpoint = state.Position
		}
		if tip > 0 && s.position < tip {
			state.Progress = float64(max(s.position, 0)) * 100 / float64(tip)
		}
		all = append(all, state)
	}
	return all
}

// positionOf converts a commit position to the commit and prepare pair that clients see. A negative position means the
// start of the log, which clients see as commit 0 and prepare -1.
func positionOf(position int64) store.Position {
	if position < 0 {
		return store.Position{Commit: 0, Prepare: -1}
	}
	return store.Position{Commit: position, Prepare: position}
}
