package projections

import (
	"fmt"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Resetting a projection makes it rebuild its output from the start of the log. Each reset is stored as an event in the
// stream $projections-NAME-resets, so that it survives restarts and elections. It also gives the projection a new
// number, its epoch, which goes into each link. An output stream is truncated just before its first link of that epoch.
const (
	streamPrefix = "$projections-"
	resetsSuffix = "-resets"
	typeReset    = "$ProjectionReset"

	firstEpoch = -1 // the epoch of a projection that has never been reset
)

// Reset makes a projection rewrite all its links. The projection must exist. If it is stopped, it rewrites them once it
// is started.
func (p *Projector) Reset(name string) error {
	result, err := p.node.WriteEvent(streamPrefix+name+resetsSuffix, core.ExpectAny, core.JSONEvent(typeReset, []byte("{}")))
	if err != nil {
		return err
	}
	if result != messages.Success {
		return fmt.Errorf("the reset of %s was not confirmed: %v", name, result)
	}
	return nil
}

// hasReset reports whether any of the streams is a stream in which projection resets are recorded.
func hasReset(streams []string) bool {
	return slices.ContainsFunc(streams, func(s string) bool {
		return strings.HasPrefix(s, streamPrefix) && strings.HasSuffix(s, resetsSuffix)
	})
}

// lastReset finds the last time that a projection was reset, up to the given commit position. It returns the number
// that identifies this reset (the epoch), and the reset's position in the log.
func (p *Projector) lastReset(id id, at int64) (epoch int64, resetAt store.Position, err error) {
	stream := streamPrefix + projections[id].name + resetsSuffix
	head, err := p.node.Store.Head(stream, at)
	if err != nil || head.Last < 0 {
		return firstEpoch, resetAt, err
	}

	err = p.node.Store.Events(stream, head.Last, head.Last, at, func(r *store.Record) bool {
		resetAt = r.Position()
		return false
	})
	// On EventStoreDB, the first reset starts epoch 2, so we number epochs the same way.
	return head.Last + 2, resetAt, err
}

// applyResets rewinds each newly reset projection to the start of the log. The caller must hold p.mu.
func (p *Projector) applyResets() error {
	at := p.node.Store.Tip().Commit
	for i := range p.switches {
		s := &p.switches[i]
		epoch, _, err := p.lastReset(id(i), at)
		if err != nil {
			return err
		}
		if epoch == s.epoch || !p.has(id(i)) {
			continue
		}

		if s.running {
			p.rewindTo(store.Position{})
		}
		s.epoch = epoch
		s.from = store.Position{}
		s.events = 0
		s.position = -1
		s.startedAt = -1
	}
	return nil
}
