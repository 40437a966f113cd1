package projections

import (
	"slices"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// switchState says whether a projection runs. It is not stored: after a restart all projections run, unless
// the server stops them before Run.
type switchState struct {
	// Only the goroutine of Run uses these.
	runs  bool
	epoch int64          // of its links, see Reset
	from  store.Position // events before this position have their links

	// The lock of the projector guards these.
	wanted       bool
	version      int64 // how often the projection was stopped or started
	shownVersion int64 // the version at its last start, which clients see
	events       int64 // events since its last start
	position     int64 // of the last event that it has seen
	began        int64 // the position at its last start, -1 for the beginning of the log
}

func newSwitch() switchState {
	return switchState{runs: true, epoch: firstEpoch, wanted: true, version: 1, shownVersion: 1, position: -1, began: -1}
}

// applySwitches stops, starts and resets projections as requested. When a projection starts again, the projector goes
// back to where it had stopped.
func (p *Projector) applySwitches() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.switchesChanged {
		return nil
	}
	p.switchesChanged = false
	for i := range p.switches {
		switch s := &p.switches[i]; {
		case s.runs && !s.wanted:
			s.runs = false
			s.from = laterOf(s.from, p.next)
		case !s.runs && s.wanted:
			p.goBackTo(s.from)
			s.runs = true
		}
	}
	return p.applyResets()
}

// goBackTo makes the projector read the log again from a position. The projections that run skip the events that they
// have indexed.
func (p *Projector) goBackTo(position store.Position) {
	for i := range p.switches {
		if s := &p.switches[i]; s.runs {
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

// wants reports whether a projection still has to write links for a record.
func (p *Projector) wants(id id, r *store.Record) bool {
	s := &p.switches[id]
	return s.runs && !r.Position().Before(s.from)
}

// Switch starts or stops a projection, which has to exist.
func (p *Projector) Switch(name string, run bool) {
	p.mu.Lock()
	s := &p.switches[slices.IndexFunc(projections[:], func(known projection) bool { return known.name == name })]
	s.version++
	if s.wanted != run {
		s.wanted, p.switchesChanged = run, true
		if run {
			s.shownVersion, s.events, s.began = s.version, 0, s.position
			p.indexed = -1 // Wait has to wait until the projection has caught up
		}
	}
	p.mu.Unlock()
	core.Signal(p.wake)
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
	Epoch      int64 // -1 until it is reset
	Events     int64
	Position   store.Position // of the last event that it has seen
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
		epoch, _, _ := p.lastReset(id(i), tip) // Run reports a store that cannot be read
		state := State{
			Name: projections[i].name, Running: s.wanted, Version: s.shownVersion + max(epoch-1, 0), Epoch: epoch, Events: s.events,
			Position: positionOf(s.position), Checkpoint: positionOf(s.began), Progress: 100,
		}
		if !s.wanted {
			state.Checkpoint = state.Position
		}
		if tip > 0 && s.position < tip {
			state.Progress = float64(max(s.position, 0)) * 100 / float64(tip)
		}
		all = append(all, state)
	}
	return all
}

// positionOf returns a position as clients get it. The beginning of the log is C:0/P:-1.
func positionOf(position int64) store.Position {
	if position < 0 {
		return store.Position{Commit: 0, Prepare: -1}
	}
	return store.Position{Commit: position, Prepare: position}
}
