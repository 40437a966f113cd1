package repair

import (
	"strings"

	"github.com/goeventstore/eventstore"
)

// streamList has the streams of a job, and for each the newest event that a read of $all has returned.
type streamList struct {
	names  []string
	newest map[string]*seenEvent // pointers, because an assignment would replace the key with a name that keeps a whole page in memory
}

// seenEvent is zero if no event of the stream was seen yet.
type seenEvent struct {
	count  int64 // its number plus one
	commit int64 // its commit position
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

// note takes an event of $all. It ignores those of other streams, so that a search needs no memory for them.
func (l *streamList) note(e *eventstore.ResolvedEvent) {
	o := e.Original()
	seen := l.newest[o.Stream]
	if seen != nil && o.Number >= seen.count {
		*seen = seenEvent{count: o.Number + 1, commit: e.Position.Commit}
	}
}

// commitOf returns the commit position of an event, or of a later one of its stream.
func (l *streamList) commitOf(e *eventstore.Event) (commit int64, isKnown bool) {
	seen := l.newest[e.Stream]
	if seen == nil || e.Number >= seen.count {
		return 0, false
	}
	return seen.commit, true
}
