package saga

import (
	"maps"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// This file has the ways in which times enter a timetable, and what the stored list must learn of them.

// setAfterEvent stores a time that was read after an event.
func (t *timetable) setAfterEvent(key string, at instant, event eventstore.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.set(key, at, now())
	t.changes[key] = event
	delete(t.scanned, key)
}

// merge stores the times of a record of the list, which cover the events before a checkpoint. It keeps newer ones.
func (t *timetable) merge(times listTimes, covered eventstore.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := now()
	for _, stored := range times {
		if event, isChanged := t.changes[stored.key]; !isChanged || !ordering.After(event, covered) {
			t.set(stored.key, stored.at, now)
		}
	}
}

// scan stores the time that read returns for a key, unless an event has given it a newer one meanwhile. The list gets
// each open time, because other replicas take it from there.
func (t *timetable) scan(key string, read func() (at instant, isValid bool)) {
	t.mu.Lock()
	t.scanned[key] = true
	t.mu.Unlock()

	at, isValid := read()

	t.mu.Lock()
	defer t.mu.Unlock()

	isNewest := t.scanned[key]
	delete(t.scanned, key)
	isOrWasOpen := at != never || t.times[key] != never
	if isValid && isNewest && isOrWasOpen {
		t.set(key, at, now())
		t.noteChange(key, eventstore.Start)
	}
}

// noteChange records that the list may lack the time of a key. t.mu must be locked.
func (t *timetable) noteChange(key string, event eventstore.Checkpoint) {
	t.changes[key] = ordering.Later(t.changes[key], event)
}

// takeChanges returns the keys that the list may lack. It forgets those whose events lie before a checkpoint.
func (t *timetable) takeChanges(covered eventstore.Checkpoint) []string {
	t.mu.Lock()
	defer t.mu.Unlock()

	keys := slices.Collect(maps.Keys(t.changes))
	t.dropChanges(covered)
	return keys
}

// restoreChanges undoes takeChanges after a write has failed.
func (t *timetable) restoreChanges(keys []string, covered eventstore.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, key := range keys {
		t.noteChange(key, covered)
	}
}

// forgetChanges forgets the keys whose events lie before a checkpoint.
func (t *timetable) forgetChanges(covered eventstore.Checkpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropChanges(covered)
}

// dropChanges makes a new map, because a map never gives memory back. t.mu must be locked.
func (t *timetable) dropChanges(covered eventstore.Checkpoint) {
	later := make(map[string]eventstore.Checkpoint)
	for key, event := range t.changes {
		if ordering.After(event, covered) {
			later[key] = event
		}
	}
	t.changes = later
}

// sizes returns the numbers of open times and of changes.
func (t *timetable) sizes() (open, changes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.times), len(t.changes)
}

// keys returns the keys that have a time.
func (t *timetable) keys() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.AppendSeq(make([]string, 0, len(t.times)), maps.Keys(t.times))
}

// timesOf returns the time of each key, which may be never.
func (t *timetable) timesOf(keys []string) listTimes {
	t.mu.Lock()
	defer t.mu.Unlock()

	times := make(listTimes, len(keys))
	for i, key := range keys {
		times[i] = alarm{key, t.times[key]}
	}
	return times
}
