package groups

import (
	"time"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// A group on $all numbers its messages when it first offers them to a consumer. The numbers start again with each new
// Group, so its checkpoints are positions.
//
// A group with a filter loses events exactly as on a real server, so that tests show it. An event that the filter leaves
// out takes a number at once, so the checkpoint passes matches that still wait in the buffer. And a loaded group drops
// the first match that it reads, because it assumes that this is the event of its checkpoint.

// LogSettings has what only a group on $all needs.
type LogSettings struct {
	Start   store.Position `json:"start"`             // of the first event, if there is no checkpoint
	FromEnd bool           `json:"fromEnd,omitempty"` // Start was the end of the log when the group was loaded
	Filter  *Filter        `json:"filter,omitempty"`  // nil for all events

	// Lossy says that the group loses what it does on a real server. Groups that an earlier release has created lack it,
	// and stay as safe as they were.
	Lossy bool `json:"lossy,omitempty"`
	// BadStart says that no record begins at Start. Without a checkpoint such a group cannot read, and drops each
	// consumer, as on a real server. Groups that an earlier release has created lack it, and begin with the next event.
	BadStart bool `json:"badStart,omitempty"`
}

// Filter selects events by their stream or type. Without a regular expression or a prefix it selects none.
type Filter struct {
	ByType   bool     `json:"byType,omitempty"`
	Regexp   string   `json:"regexp,omitempty"`
	Prefixes []string `json:"prefixes,omitempty"` // they count only without Regexp

	// DotNet says that Regexp has the syntax of .NET. Groups that an earlier release has created lack it, and their
	// patterns keep the syntax and the meaning of Go.
	DotNet bool `json:"dotNet,omitempty"`
}

// NoPosition stands for a position that is not known.
var NoPosition = store.Position{Commit: -1, Prepare: -1}

// Place says where a message is for a group on $all.
type Place struct {
	Number   int64          // how many events were offered or left out before it
	Previous store.Position // of the last of them
}

// logState has the positions of a group on $all.
type logState struct {
	next                          store.Position // where the next page begins
	passed, checkpoint, lastKnown store.Position // passed is that of the last event that was offered or left out
	dropFirst                     bool           // of the next page
}

// NewOnLog is New for a group on $all. checkpoint is NoPosition if there is none.
func NewOnLog(settings Settings, checkpoint store.Position, out Outputs, now func() time.Time) *Group {
	g := New(settings, nil, out, now)
	g.Rules = newestRules
	g.log = &logState{next: settings.Log.Start, passed: checkpoint, checkpoint: checkpoint, lastKnown: NoPosition}
	switch {
	case checkpoint == NoPosition:
	case settings.Log.Filter != nil && settings.Log.Lossy:
		g.log.next, g.log.dropFirst = checkpoint, true
	default:
		g.log.next = checkpoint.Next()
	}
	g.live = false
	g.read()
	return g
}

// LiveInLog is Live for a group on $all. picked says whether its filter picks the event.
func (g *Group) LiveInLog(e Event, picked bool) {
	at := e.Record.Position()
	if !picked {
		if g.live || g.settings.Log.Lossy {
			g.leaveOut(at, 1)
		}
		return
	}
	g.log.lastKnown = at
	g.aside.add(Event{}) // only counted: by the size of the live buffer, clients tell what lastKnown means
	switch {
	case !g.live: // a page will have it
	case g.buffer.len() < g.settings.buffer():
		g.buffer.add(item{Event: e})
	default:
		g.live, g.log.next = false, at
	}
	g.push()
}

// FallBehind makes a group on $all read the events from a position on in pages. They were not passed to LiveInLog.
func (g *Group) FallBehind(at store.Position) {
	if g.live {
		g.live, g.log.next = false, at
		g.read()
	}
}

// LogFrom returns where the page of a group on $all begins.
func (g *Group) LogFrom() store.Position { return g.log.next }

// LogPage is a page of the log.
type LogPage struct {
	Picked      []Event
	Examined    int64          // events, with those that the filter has left out
	First, Next store.Position // of the first examined event, and where the next page begins
	End         bool           // of the log
}

// PageOfLog is Page for a group on $all.
func (g *Group) PageOfLog(p *LogPage) {
	if len(p.Picked) == 0 && p.Examined > 0 {
		g.leaveOut(p.First, p.Examined)
	}
	for i, e := range p.Picked {
		if i > 0 || !g.log.dropFirst {
			g.buffer.add(item{Event: e})
			if g.aside.n == 0 { // otherwise it is the newest event already
				g.log.lastKnown = e.Record.Position()
			}
		}
	}
	for p.End && g.aside.n > 0 {
		g.aside.drop()
	}
	g.log.next, g.log.dropFirst, g.reading, g.live = p.Next, false, false, p.End
	g.read()
	g.push()
}

// leaveOut counts events that the filter has not picked as finished.
func (g *Group) leaveOut(at store.Position, count int64) {
	if g.buffer.len() == 0 || g.settings.Log.Lossy {
		g.next, g.log.passed = g.next+count, at
		g.checkpointIfDue(false)
	}
}

// place numbers an event of a group on $all when it is first offered.
func (g *Group) place(e *Event) {
	if g.log != nil && !e.Replayed && e.Place == nil {
		e.Place = &Place{Number: g.next, Previous: g.log.passed}
		g.next, g.log.passed = g.next+1, e.Record.Position()
	}
}

// finishedInLog is finishedUpTo for a group on $all.
func (g *Group) finishedInLog() (int64, store.Position) {
	first := Place{Number: g.next, Previous: g.log.passed}
	if len(g.table.lowest) > 0 {
		first = *g.table.lowest[0].Place
	}
	if g.buffer.len() > 0 {
		if p := g.buffer.at(0).Place; p != nil && p.Number < first.Number { // its consumer had no room
			first = *p
		}
	}
	return first.Number - 1, first.Previous
}
