package projections

import (
	"fmt"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// A reset is an event in the stream $projections-NAME-resets, so it survives restarts and elections. It begins an
// epoch, in which the projection indexes the whole log again. Links have their epoch in their metadata, and the writer
// truncates an index stream before its first link of a new epoch.
const (
	streamPrefix = "$projections-"
	resetsSuffix = "-resets"
	typeReset    = "$ProjectionReset"

	firstEpoch = -1 // of a projection that was never reset
)

// Reset makes a projection, which has to exist, write all its links again. A stopped one does so when it is started.
func (p *Projector) Reset(name string) error {
	result, err := p.node.WriteEvent(streamPrefix+name+resetsSuffix, core.ExpectAny, core.JSONEvent(typeReset, []byte("{}")))
	if err == nil && result != messages.Success {
		err = fmt.Errorf("the reset of %s was not confirmed: %v", name, result)
	}
	return err
}

// hasReset reports whether a projection was reset by a commit with events of these streams.
func hasReset(streams []string) bool {
	return slices.ContainsFunc(streams, func(s string) bool {
		return strings.HasPrefix(s, streamPrefix) && strings.HasSuffix(s, resetsSuffix)
	})
}

// lastReset returns the epoch of a projection as of a commit, and the position at which it began. As on a real server,
// the first reset begins the epoch 2.
func (p *Projector) lastReset(id id, at int64) (epoch int64, began store.Position, err error) {
	stream := streamPrefix + projections[id].name + resetsSuffix
	head, err := p.node.Store.Head(stream, at)
	if err != nil || head.Last < 0 {
		return firstEpoch, began, err
	}
	err = p.node.Store.Events(stream, head.Last, head.Last, at, func(r *store.Record) bool {
		began = r.Position()
		return false
	})
	return head.Last + 2, began, err
}

// applyResets moves the projections that were reset to the beginning of the log. The caller has the lock.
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
		if s.runs {
			p.goBackTo(store.Position{})
		}
		s.epoch, s.from = epoch, store.Position{}
		s.events, s.position, s.began = 0, -1, -1
	}
	return nil
}
