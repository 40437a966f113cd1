package groups

import (
	"time"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// A group on $all sees the log as a stream. The events that it examines are numbered from 0 on, whether or not its
// filter picks them. The numbers start again with each new Group, so its checkpoints are positions. It gets no live
// events: Grown tells it that it has to read again.

// LogSettings has what only a group on $all needs.
type LogSettings struct {
	Start   store.Position `json:"start"`             // of the first event, if there is no checkpoint
	FromEnd bool           `json:"fromEnd,omitempty"` // Start was the end of the log when the group was created or updated
	Filter  *Filter        `json:"filter,omitempty"`  // nil for all events
}

// Filter selects events by their stream or type. Without a regular expression or a prefix it selects none.
type Filter struct {
	ByType   bool     `json:"byType,omitempty"`
	Regexp   string   `json:"regexp,omitempty"`
	Prefixes []string `json:"prefixes,omitempty"` // they count only without Regexp
}

// NoPosition stands for a position that is not known.
var NoPosition = store.Position{Commit: -1, Prepare: -1}

// Place says where an event is for a group on $all.
type Place struct {
	Number   int64          // how many events the group has examined before it
	Previous store.Position // of the last of them
}

// logState has the positions of a group on $all.
type logState struct {
	next                            store.Position // where the next page begins
	examined, checkpoint, lastKnown store.Position
}

// NewOnLog is New for a group on $all. checkpoint is NoPosition if there is none.
func NewOnLog(settings Settings, checkpoint store.Position, out Outputs, now func() time.Time) *Group {
	g := New(settings, nil, out, now)
	g.Rules = newestRules
	g.log = &logState{next: settings.Log.Start, examined: checkpoint, checkpoint: checkpoint, lastKnown: NoPosition}
	if checkpoint != NoPosition {
		g.log.next = checkpoint.Next()
	}
	g.Grown()
	return g
}

// Grown tells a group on $all that the log has new events.
func (g *Group) Grown() {
	g.live = false
	g.read()
}

// LogFrom returns where the page of a group on $all begins.
func (g *Group) LogFrom() store.Position { return g.log.next }

// Examined adds the next event of a page to a group on $all. picked says whether consumers get it.
func (g *Group) Examined(e Event, picked bool) {
	at := e.Record.Position()
	if picked {
		e.Place = &Place{Number: g.next, Previous: g.log.examined}
		g.buffer.add(item{Event: e})
		g.log.lastKnown = at
	}
	g.next++
	g.log.examined = at
}

// EndLogPage ends the page of a group on $all. next is where the next one begins, and end says that the log ends there.
func (g *Group) EndLogPage(next store.Position, end bool) {
	g.log.next, g.reading, g.live = next, false, end
	g.read()
	g.push()
	g.checkpointIfDue(false) // no ack comes for events that the filter has left out
}

// finishedInLog is finishedUpTo for a group on $all. Events that the filter has left out are finished.
func (g *Group) finishedInLog() (int64, store.Position) {
	first := Place{Number: g.next, Previous: g.log.examined}
	if len(g.table.lowest) > 0 {
		first = *g.table.lowest[0].Place
	}
	if g.buffer.len() > 0 && g.buffer.at(0).Number() < first.Number {
		first = *g.buffer.at(0).Place
	}
	return first.Number - 1, first.Previous
}
