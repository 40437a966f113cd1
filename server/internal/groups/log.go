package groups

import (
	"time"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// A group tracks its progress by event number, but events in $all have only log positions. So a group on $all numbers
// the events itself as it delivers them. These numbers do not survive a restart, so its checkpoint stores a position.
//
// A group with a filter copies two EventStoreDB bugs that lose events, so that users' tests reveal them:
//   - The checkpoint can move past a matching event that is still waiting to be delivered. A restart then skips it.
//   - On resuming from a checkpoint, the group drops its first page's first match, assuming it was already delivered.

// LogSettings holds the settings that apply only to a group on $all.
type LogSettings struct {
	Start   store.Position `json:"start"`             // where the group starts if it has no checkpoint
	FromEnd bool           `json:"fromEnd,omitempty"` // Start was the end of the log when the group was loaded
	Filter  *Filter        `json:"filter,omitempty"`  // nil for all events

	// Lossy makes a filtered group lose events in the same cases as EventStoreDB. Groups created by earlier releases of
	// this package lack the flag, and keep their safer behavior.
	Lossy bool `json:"lossy,omitempty"`
	// BadStart means that no record begins at Start. Unless it has a checkpoint, the group then cannot read and drops
	// every consumer, as on EventStoreDB. Groups created by earlier releases lack the flag, and start at the next
	// event.
	BadStart bool `json:"badStart,omitempty"`
}

// Filter selects events by their stream or type. Without a regular expression or a prefix it selects none.
type Filter struct {
	ByType   bool     `json:"byType,omitempty"`
	Regexp   string   `json:"regexp,omitempty"`
	Prefixes []string `json:"prefixes,omitempty"` // ignored if Regexp is set

	// DotNet means that Regexp uses .NET syntax. Groups created by earlier releases lack the flag, so their patterns
	// keep Go's syntax and meaning.
	DotNet bool `json:"dotNet,omitempty"`
}

// NoPosition stands for a position that is not known.
var NoPosition = store.Position{Commit: -1, Prepare: -1}

// Offset locates an event in the numbering that a group on $all assigns.
type Offset struct {
	Number   int64          // how many earlier events were offered to consumers or filtered out
	Previous store.Position // the log position of the last of those earlier events
}

// logState tracks the progress of a group on $all, in log positions.
type logState struct {
	next store.Position // where the next page starts
	// lastNumbered is the last event that the group tried to deliver or filtered out.
	lastNumbered, checkpoint, lastKnown store.Position
	// dropFirst discards the next page's first matching event, which is assumed to be the checkpoint's own event.
	dropFirst bool
}

// NewOnLog returns a group on $all that resumes after checkpoint. Pass NoPosition if there is no checkpoint.
func NewOnLog(settings Settings, checkpoint store.Position, out Outputs, now func() time.Time) *Group {
	g := New(settings, nil, out, now)
	g.Rules = newestRules
	g.log = &logState{next: settings.Log.Start, lastNumbered: checkpoint, checkpoint: checkpoint, lastKnown: NoPosition}

	switch {
	case checkpoint == NoPosition:
	case settings.Log.Filter != nil && settings.Log.Lossy:
		g.log.next = checkpoint
		g.log.dropFirst = true
	default:
		g.log.next = checkpoint.Next()
	}

	g.live = false
	g.requestPage()
	return g
}

// LiveInLog hands a group on $all an event that was just committed. matches reports whether the event passes the
// group's filter.
func (g *Group) LiveInLog(e Event, matches bool) {
	at := e.Record.Position()
	if !matches {
		if g.live || g.settings.Log.Lossy {
			g.skipFiltered(at, 1)
		}
		return
	}

	// Add a placeholder, so that the statistics count a live event. That count tells clients that lastKnown is now the
	// newest event that has arrived, rather than how far the group has read.
	g.log.lastKnown = at
	g.liveBuffer.add(Event{})

	switch {
	case !g.live: // the group is behind, and will read this event from history later
	case g.buffer.len() < g.settings.buffer():
		g.buffer.add(item{Event: e})
	default:
		g.live = false
		g.log.next = at
	}
	g.push()
}

// FallBehind makes a live group on $all go back to reading pages, starting at the given position. The owner calls it
// instead of passing the events from that position on to LiveInLog.
func (g *Group) FallBehind(at store.Position) {
	if g.live {
		g.live = false
		g.log.next = at
		g.requestPage()
	}
}

// LogFrom returns the position at which the next page of a group on $all starts.
func (g *Group) LogFrom() store.Position { return g.log.next }

// LogPage is a page of the log.
type LogPage struct {
	Matched     []Event
	Examined    int64          // how many events were read, including those that were filtered out
	First, Next store.Position // First is the first examined event; Next is where the next page starts
	End         bool           // the page reached the end of the log
}

// PageOfLog hands a group on $all the page that it asked for.
func (g *Group) PageOfLog(p *LogPage) {
	if len(p.Matched) == 0 && p.Examined > 0 {
		g.skipFiltered(p.First, p.Examined)
	}

	for i, e := range p.Matched {
		if i > 0 || !g.log.dropFirst {
			g.buffer.add(item{Event: e})
			if g.liveBuffer.n == 0 { // don't overwrite the newer position of an event that arrived live
				g.log.lastKnown = e.Record.Position()
			}
		}
	}

	for p.End && g.liveBuffer.n > 0 {
		g.liveBuffer.drop()
	}
	g.log.next = p.Next
	g.log.dropFirst = false
	g.reading = false
	g.live = p.End

	g.requestPage()
	g.push()
}

// skipFiltered lets the checkpoint move past events that the group's filter has rejected.
func (g *Group) skipFiltered(at store.Position, count int64) {
	// Advance only if no events are waiting for delivery. Otherwise, the checkpoint would pass them, and a restart
	// would lose them. EventStoreDB has exactly that bug, and the Lossy setting imitates it.
	if g.buffer.len() == 0 || g.settings.Log.Lossy {
		g.next += count
		g.log.lastNumbered = at
		g.checkpointIfDue(false)
	}
}

// assignOffset gives an event the next sequential number when a group on $all first tries to deliver it. The
// checkpoint logic needs such numbers, and the log only has positions.
func (g *Group) assignOffset(e *Event) {
	if g.log != nil && !e.Replayed && e.Offset == nil {
		e.Offset = &Offset{Number: g.next, Previous: g.log.lastNumbered}
		g.next++
		g.log.lastNumbered = e.Record.Position()
	}
}

// finishedInLog returns how far a group on $all may move its checkpoint without passing a message that still needs
// handling. It returns that point both in the group's own numbering of events and as a log position.
func (g *Group) finishedInLog() (int64, store.Position) {
	first := Offset{Number: g.next, Previous: g.log.lastNumbered}
	if len(g.table.lowest) > 0 {
		first = *g.table.lowest[0].Offset
	}

	// Also stop before the first buffered event, if the group has tried to deliver it but found its consumer busy.
	if g.buffer.len() > 0 {
		if p := g.buffer.at(0).Offset; p != nil && p.Number < first.Number {
			first = *p
		}
	}
	return first.Number - 1, first.Previous
}
