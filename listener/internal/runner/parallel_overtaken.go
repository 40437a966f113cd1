package runner

import (
	"errors"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/ending"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
)

// overtaken lists the events that this instance has handled ahead of one on which it is stuck. A stuck instance offers
// its lease every minute, and each new session would repeat them all. So a session that is stuck at the same checkpoint
// postpones them instead.
//
// It must not count them as handled. Another instance may have repeated only the first events of a key in between,
// which leaves an old value in a row. So once the stuck event has passed, a new session handles them all in order.
type overtaken struct {
	at     eventstore.Checkpoint
	events map[eventstore.Checkpoint]bool // by the checkpoints after them; no more than a session has pending
}

// errPostponed starts a new session at the stored checkpoint.
var errPostponed = errkind.Mark(errkind.Moved,
	errors.New("the failing event has passed, so the events that overtook it are repeated once"))

// wasHandledAhead reports whether an earlier session that was stuck at our checkpoint has handled an event.
func (p *parallel) wasHandledAhead(e *pendingEvent) bool {
	return p.overtaken.at == p.position() && p.overtaken.events[e.point.Checkpoint]
}

// recordOvertaken runs at the end of the loop. Only an offer of the lease keeps the list.
func (p *parallel) recordOvertaken() {
	if end := p.interruption.Load(); end == nil || end.Next != ending.GiveWay {
		p.overtaken = overtaken{}
		return
	}

	if p.overtaken.at != p.position() || p.overtaken.events == nil {
		p.overtaken = overtaken{at: p.position(), events: make(map[eventstore.Checkpoint]bool)}
	}
	for _, e := range p.pending {
		if e.done && e.event[0].Original() != nil {
			p.overtaken.events[e.point.Checkpoint] = true
		}
	}
}
