package store

import (
	"errors"
	"fmt"
	"math/bits"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
)

// Memory is a store in memory. Its content is lost when the process ends.
//
// It has no locks. The writer fills a slot that no reader looks at yet, and then publishes the new length. Readers
// ignore records after the position that they read at, so the records of a commit appear together.
type Memory struct {
	streams sync.Map // maps each stream name to its *stream
	log     list
	tip     atomic.Pointer[Tip]

	// Only the writer uses the following fields.
	staged Tip
	last   Position // the position of the last staged record
	slab   []Record // preallocated memory for the next records
	recent *stream  // caches the last lookup, because a write looks up its stream several times
}

var errNoRollback = errors.New("staged records in memory cannot be rolled back")

// slabSize is how many records are allocated at once, to save allocations. Such a group is called a slab.
const slabSize = 128

// stream holds the events of one stream, ordered by event number. A tombstone, if any, comes last.
type stream struct {
	name   string
	events list
	meta   atomic.Pointer[stream] // the stream's metastream, or nil if it has none
}

// NewMemory returns an empty store, whose first record will have the position start.
func NewMemory(start int64) *Memory {
	m := &Memory{staged: Tip{Commit: -1, End: start}, last: Position{-1, -1}}
	m.tip.Store(&Tip{Commit: -1, End: start})
	return m
}

// Tip implements Store.
func (m *Memory) Tip() Tip { return *m.tip.Load() }

// Head implements Store.
func (m *Memory) Head(name string, at int64) (Head, error) {
	find := m.find
	if at == Staged {
		find = m.findCached
	}
	s := find(name)
	if s == nil {
		return Head{Last: -1, Meta: -1}, nil
	}

	h := Head{Meta: -1}
	h.Last, h.Tombstoned = s.last(at)
	if meta := s.meta.Load(); meta != nil {
		h.Meta, _ = meta.last(at)
	}
	return h, nil
}

// Events implements Store.
func (m *Memory) Events(name string, first, last, at int64, yield func(*Record) bool) error {
	if s := m.find(name); s != nil {
		events := s.events.upTo(at)
		events.up(events.indexOfNumber(first), events.indexAfterNumber(last), yield)
	}
	return nil
}

// EventsBackward implements Store.
func (m *Memory) EventsBackward(name string, first, last, at int64, yield func(*Record) bool) error {
	if s := m.find(name); s != nil {
		events := s.events.upTo(at)
		events.down(events.indexOfNumber(first), events.indexAfterNumber(last), yield)
	}
	return nil
}

// Log implements Store.
func (m *Memory) Log(from Position, at int64, yield func(*Record) bool) error {
	records := m.log.upTo(at)
	records.up(records.indexOfPosition(from), records.n, yield)
	return nil
}

// LogBackward implements Store.
func (m *Memory) LogBackward(before Position, at int64, yield func(*Record) bool) error {
	records := m.log.upTo(at)
	records.down(0, records.indexOfPosition(before), yield)
	return nil
}

// Stage implements Store.
func (m *Memory) Stage(end int64, records ...Record) error {
	for i := range records {
		if err := m.stage(&records[i]); err != nil {
			return err
		}
	}
	m.staged.End = end
	return nil
}

// stage checks that r is in order, and adds a copy of it to the log and, if it is an event, to its stream.
func (m *Memory) stage(r *Record) error {
	if !m.last.Before(r.Position()) || r.Prepare > r.Commit {
		return fmt.Errorf("%w: position %v after %v", ErrOrder, r.Position(), m.last)
	}

	var s *stream
	if r.Kind == Event {
		s = m.findOrAdd(r.Stream)
		last, tombstoned := s.last(Staged)
		if tombstoned || (r.Number != DeletedNumber && r.Number != last+1) {
			return fmt.Errorf("%w: number %d after %d", ErrOrder, r.Number, last)
		}
	}

	if len(m.slab) == 0 {
		m.slab = make([]Record, slabSize)
	}
	stored := &m.slab[0]
	m.slab = m.slab[1:]
	*stored = *r

	if s != nil {
		stored.Stream = s.name
		s.events.add(stored)
	}
	m.log.add(stored)
	m.last = r.Position()
	if r.Kind != Pending {
		m.staged.Commit = r.Commit
	}
	return nil
}

// Commit implements Store.
func (m *Memory) Commit() error {
	m.tip.Store(new(m.staged))
	return nil
}

// Staged returns the end of what is staged. Only the writer may call it.
func (m *Memory) Staged() Tip { return m.staged }

// CommitTo commits what is staged up to a tip that Staged has returned. Only the writer may call it.
func (m *Memory) CommitTo(tip Tip) { m.tip.Store(&tip) }

// Rollback implements Store. Memory cannot remove staged records, so Rollback fails if there are any. This is
// acceptable because staging and committing fail only for records that are out of order.
func (m *Memory) Rollback() error {
	if tip := m.Tip(); m.staged != tip || m.last.Commit >= tip.End {
		return errNoRollback
	}
	return nil
}

// Close implements Store.
func (m *Memory) Close() error { return nil }

func (m *Memory) find(name string) *stream {
	s, ok := m.streams.Load(name)
	if !ok {
		return nil
	}
	return s.(*stream)
}

// findCached returns the named stream, or nil if it does not exist. Only the writer may call it, because it caches the
// last result without a lock.
func (m *Memory) findCached(name string) *stream {
	if m.recent != nil && m.recent.name == name {
		return m.recent
	}

	s := m.find(name)
	if s != nil {
		m.recent = s
	}
	return s
}

// findOrAdd returns the named stream, and creates it if necessary. Only the writer may call it.
func (m *Memory) findOrAdd(name string) *stream {
	if s := m.findCached(name); s != nil {
		return s
	}

	s := &stream{name: strings.Clone(name)}
	m.streams.Store(s.name, s)

	// Link a stream to its metastream, so that Head finds both with one lookup.
	if base, ok := strings.CutPrefix(s.name, MetastreamPrefix); ok {
		m.findOrAdd(base).meta.Store(s)
	} else if meta := m.find(MetastreamPrefix + s.name); meta != nil {
		s.meta.Store(meta)
	}
	return s
}

// last returns the stream's last event number as of position at, or -1 if it had no events. A tombstone does not count.
func (s *stream) last(at int64) (number int64, tombstoned bool) {
	events := s.events.upTo(at)
	if n := events.n; n > 0 && events.at(n-1).Number == DeletedNumber {
		events.n = n - 1
		tombstoned = true
	}
	if events.n == 0 {
		return -1, tombstoned
	}
	return events.at(events.n - 1).Number, tombstoned
}

// list is an append-only list of records for one writer and any number of readers. It grows by adding chunks, so that
// existing records are never copied.
type list struct{ entries atomic.Pointer[entries] }

// entries is the content of a list. Adding a chunk or applying a scavenge atomically replaces it with a new value.
type entries struct {
	length atomic.Int64
	chunks [][]*Record
	// scavenged is the log position up to which a scavenge has removed records. Older states of the list can no longer
	// be read in full, so a read that asks for one gets the state at this position.
	scavenged int64
}

// Chunks double in size (1, 2, 4, ...) until they hold largestChunk records, so that short lists use little memory.
const (
	chunkDoublings = 10
	largestChunk   = 1 << chunkDoublings
)

// chunkOf returns the chunk of record i, and its index in the chunk.
func chunkOf(i int) (chunk, index int) {
	if i < largestChunk-1 {
		chunk = bits.Len(uint(i+1)) - 1
		return chunk, i + 1 - 1<<chunk
	}
	i -= largestChunk - 1
	return chunkDoublings + i>>chunkDoublings, i & (largestChunk - 1)
}

func (l *list) add(r *Record) {
	old := l.entries.Load()
	if e := old.withRecord(r); e != old {
		l.entries.Store(e)
	}
}

// withRecord appends r. It returns e itself if the last chunk has capacity left, and otherwise a new value with one
// more chunk.
func (e *entries) withRecord(r *Record) *entries {
	if e == nil {
		e = &entries{scavenged: -1}
	}

	n := e.length.Load()
	chunk, i := chunkOf(int(n))
	if chunk == len(e.chunks) {
		e = &entries{chunks: append(e.chunks, make([]*Record, 1<<min(chunk, chunkDoublings))), scavenged: e.scavenged}
	}

	e.chunks[chunk][i] = r
	e.length.Store(n + 1)
	return e
}

// records is a snapshot of the first n records of a list.
type records struct {
	chunks [][]*Record
	n      int
}

func (r records) at(i int) *Record {
	chunk, index := chunkOf(i)
	return r.chunks[chunk][index]
}

// all returns every record in the list, and the position up to which the list has been scavenged.
func (l *list) all() (records, int64) {
	e := l.entries.Load()
	if e == nil {
		return records{}, -1
	}
	return records{e.chunks, int(e.length.Load())}, e.scavenged
}

// upTo returns the records that were committed up to the given log position. A position before the last scavenge is
// moved forward to it, because older states of the list can no longer be read in full.
func (l *list) upTo(at int64) records {
	r, scavenged := l.all()
	at = max(at, scavenged)
	if r.n > 0 && r.at(r.n-1).Commit > at {
		r.n = sort.Search(r.n, func(i int) bool { return r.at(i).Commit > at })
	}
	return r
}

// up calls yield for the records from index i to end-1, until it returns false.
func (r records) up(i, end int, yield func(*Record) bool) {
	for i < end {
		chunk, index := chunkOf(i)
		part := r.chunks[chunk][index:]
		part = part[:min(len(part), end-i)]
		for _, record := range part {
			if !yield(record) {
				return
			}
		}
		i += len(part)
	}
}

// down calls yield for the records from index end-1 down to i, until it returns false.
func (r records) down(i, end int, yield func(*Record) bool) {
	for i < end {
		chunk, index := chunkOf(end - 1)
		part := r.chunks[chunk][max(0, index+1-(end-i)) : index+1]
		for j := range part {
			if !yield(part[len(part)-1-j]) {
				return
			}
		}
		end -= len(part)
	}
}

// indexOfNumber returns the index of the first event whose number is at least number.
func (r records) indexOfNumber(number int64) int {
	switch {
	case r.n == 0 || number > r.at(r.n-1).Number:
		return r.n
	case number >= 0 && number < int64(r.n) && r.at(int(number)).Number == number:
		return int(number) // the usual case: no earlier event was scavenged
	}
	return sort.Search(r.n, func(i int) bool { return r.at(i).Number >= number })
}

// indexAfterNumber returns the index after the last event whose number is at most number.
func (r records) indexAfterNumber(number int64) int {
	if number == DeletedNumber {
		return r.n
	}
	return r.indexOfNumber(number + 1)
}

// indexOfPosition returns the index of the first record at or after a position.
func (r records) indexOfPosition(p Position) int {
	return sort.Search(r.n, func(i int) bool { return !r.at(i).Position().Before(p) })
}
