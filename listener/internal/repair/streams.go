package repair

import (
	"strings"

	"github.com/goeventstore/eventstore"
)

// streamList holds the streams to verify or repair. For each stream, it remembers the newest event seen in $all.
type streamList struct {
	names []string
	// The values are pointers so that an update need not assign to the map. In Go, m[k] = v also overwrites the stored
	// key with k. Here k would be a string inside a page of events, and would keep that whole page in memory.
	newest map[string]*seenEvent
}

// seenEvent locates the newest event of a stream that was seen in $all. It is zero if none was seen yet.
type seenEvent struct {
	count  int64 // the event's number plus one, so that 0 can mean no event
	commit int64 // the event's commit position
}

func newStreamList(names []string) *streamList {
	l := &streamList{newest: make(map[string]*seenEvent, len(names))}
	for _, name := range names {
		l.add(name)
	}
	return l
}

func (l *streamList) add(name string) {
	name = strings.Clone(name)
	l.names = append(l.names, name)
	l.newest[name] = new(seenEvent)
}

func (l *streamList) has(name string) bool { return l.newest[name] != nil }

// record remembers an event that a read of $all has returned. It ignores events of streams that are not in the list, so
// that reading through $all uses no memory for other streams.
func (l *streamList) record(e *eventstore.ResolvedEvent) {
	o := e.Original()
	seen := l.newest[o.Stream]
	if seen != nil && o.Number >= seen.count {
		*seen = seenEvent{count: o.Number + 1, commit: e.Position.Commit}
	}
}

// commitOf returns the latest position at which e can be in the global log, if we know one. That is the position of the
// newest event seen in e's stream, because we remember no others.
func (l *streamList) commitOf(e *eventstore.Event) (commit int64, isKnown bool) {
	seen := l.newest[e.Stream]
	if seen == nil || e.Number >= seen.count {
		return 0, false
	}
	return seen.commit, true
}
