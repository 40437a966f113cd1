package store

import (
	"encoding/binary"
	"fmt"
	"strings"
	"sync"

	"go.etcd.io/bbolt"
)

// head describes the end of a stream on disk: its last event, and whether it is hard-deleted.
type head struct {
	id         uint64 // 0 if the stream does not exist
	last       int64
	tombstoned bool
	commit     int64 // the commit position of the last event or tombstone, or -1 if there is none
}

var noHead = head{last: -1, commit: -1}

// addEvent advances the head to r, which is the stream's next event or its tombstone.
func (h *head) addEvent(r *Record) {
	h.commit = r.Commit
	if r.Number == DeletedNumber {
		h.tombstoned = true
	} else {
		h.last = r.Number
	}
}

// headCache caches the committed head of each stream, even of streams that do not exist. When the cache is full, it is
// emptied completely.
type headCache struct {
	mu      sync.RWMutex
	byName  map[headName]head
	commits uint64 // counts commits and invalidations, so that a reader can detect that the head it read is stale
}

// headName identifies a stream or its metastream. The metastream is marked with a flag instead of a name prefix, so
// that looking it up does not allocate a string.
type headName struct {
	name string
	meta bool
}

func nameOf(stream string) headName {
	base, meta := strings.CutPrefix(stream, MetastreamPrefix)
	return headName{base, meta}
}

func (n headName) String() string {
	if n.meta {
		return MetastreamPrefix + n.name
	}
	return n.name
}

const (
	maxHeads    = 50_000
	maxHeadName = 1024 // longer names are not cached
)

func (h *headCache) find(name headName) (found head, ok bool, commits uint64) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	found, ok = h.byName[name]
	return found, ok, h.commits
}

// putIfCurrent caches a head that was read from the file. commits is the cache's counter from before that read. If the
// counter has changed, the head may be stale and is not cached.
func (h *headCache) putIfCurrent(name headName, found head, commits uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.commits == commits {
		h.put(name, found)
	}
}

// committed updates the cache with the new heads of the streams that a commit has written to.
func (h *headCache) committed(streams map[headName]*stagedStream) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.commits++
	for name, s := range streams {
		h.put(name, s.head)
	}
}

// clear empties the cache, and keeps reads that are in progress from caching stale heads.
func (h *headCache) clear() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.commits++
	h.byName = nil
}

func (h *headCache) put(name headName, latest head) {
	if len(name.name) > maxHeadName {
		return
	}

	if h.byName == nil || len(h.byName) >= maxHeads {
		h.byName = make(map[headName]head)
	}
	if _, ok := h.byName[name]; !ok {
		name.name = strings.Clone(name.name) // the name may share memory with a network frame
	}
	h.byName[name] = latest
}

// Head implements Store.
func (d *Disk) Head(name string, at int64) (Head, error) {
	own, err := d.headAt(nameOf(name), at)
	if err != nil {
		return Head{}, err
	}
	meta, err := d.headAt(headName{name, true}, at)
	return Head{Last: own.last, Tombstoned: own.tombstoned, Meta: meta.last}, err
}

// knownLast returns a stream's last event number as of position at, using only the cache. It returns -1 if the stream
// is not cached, is hard-deleted, or was written to after at.
func (d *Disk) knownLast(stream string, at int64) int64 {
	if h, ok, _ := d.heads.find(nameOf(stream)); ok && h.commit <= at && !h.tombstoned {
		return h.last
	}
	return -1
}

// headAt returns the head of a stream as of position at. If at is Staged, the head includes uncommitted events.
func (d *Disk) headAt(name headName, at int64) (head, error) {
	if at == Staged {
		if s := d.streams[name]; s != nil {
			return s.head, nil
		}
		at = d.Tip().Commit
	}
	return d.headOf(name, at)
}

// headOf returns the committed head of a stream as of position at, from the cache if possible.
func (d *Disk) headOf(name headName, at int64) (h head, err error) {
	h, ok, commits := d.heads.find(name)
	if ok && h.commit <= max(at, d.scavenged.Load()) {
		return h, nil
	}

	latest := noHead
	err = d.read(func(tx *bbolt.Tx) error {
		if latest.id, err = streamID(tx, name.String()); err != nil || latest.id == 0 {
			h = latest
			return err
		}

		f := newIndexCursor(tx, latest.id)
		if err = f.last(&latest); err != nil {
			return err
		}

		h = latest
		at = max(at, d.scavenged.Load())
		if h.commit > at {
			return f.asOf(&h, at)
		}
		return nil
	})
	if err != nil {
		return head{}, err
	}

	if !ok {
		d.heads.putIfCurrent(name, latest, commits)
	}
	return h, nil
}

// streamID returns the numeric ID of the named stream, or 0 if the stream does not exist.
func streamID(tx *bbolt.Tx, name string) (uint64, error) {
	v := tx.Bucket(bucketNames).Get(nameKey(name))
	if v == nil {
		return 0, nil
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("%w: invalid stream ID", ErrDamaged)
	}
	return binary.BigEndian.Uint64(v), nil
}

// indexCursor is a cursor over the index entries of one stream. It also loads the blocks that the entries point to.
type indexCursor struct {
	log    *bbolt.Bucket
	c      *bbolt.Cursor
	stream uint64
}

func newIndexCursor(tx *bbolt.Tx, stream uint64) *indexCursor {
	return &indexCursor{log: tx.Bucket(bucketLog), c: tx.Bucket(bucketStreams).Cursor(), stream: stream}
}

// at returns the stream's last index entry that starts at or before the event number. ok is false if there is none.
func (f *indexCursor) at(number int64) (e indexEntry, ok bool, err error) {
	k, v := lastUpTo(f.c, entryKey(f.stream, number))
	return f.parse(k, v)
}

// parse decodes the index entry at the cursor. ok is false if the cursor has moved beyond the stream's entries.
func (f *indexCursor) parse(k, v []byte) (e indexEntry, ok bool, err error) {
	if k == nil {
		return indexEntry{}, false, nil
	}
	e, err = parseEntry(k, v)
	return e, err == nil && e.stream == f.stream, err
}

// last sets h to the stream's latest state, which it reads from the end of the stream's index.
func (f *indexCursor) last(h *head) error {
	e, ok, err := f.at(DeletedNumber)
	if ok && e.first == DeletedNumber {
		h.tombstoned = true
		h.commit = e.commit
		e, ok, err = f.at(DeletedNumber - 1)
	}
	if ok {
		h.last = e.last
		h.commit = max(h.commit, e.commit)
	}
	return err
}

// asOf rewinds h to the stream's state at position at. It uses a binary search, because many events may have been
// written since.
func (f *indexCursor) asOf(h *head, at int64) error {
	h.tombstoned = false
	h.commit = -1

	// Search for the last event that existed at the given position. Event number "before" is always old enough, and
	// event number "beyond" is always too new.
	before, beyond := int64(-1), h.last+1
	for before+1 < beyond {
		number := before + (beyond-before)/2
		e, ok, err := f.at(number)
		switch {
		case err != nil:
			return err
		case !ok || e.last <= before:
			before = number // a scavenge has removed this lower half of the range, so search the upper half
			continue
		case e.commit <= at:
			h.commit = e.commit
			before = max(number, e.last)
			h.last = e.last
			continue
		}

		// This index entry covers several events, and the last one was committed after the position that we want. Check
		// whether an earlier one was committed in time.
		last, commit, err := f.within(&e, at)
		if err != nil {
			return err
		}
		if last >= 0 {
			h.last = last
			h.commit = commit
			return nil
		}
		beyond = e.first
	}

	if h.commit < 0 {
		h.last = -1
	}
	return nil
}

// within searches e's block for the stream's last event that was committed by position at. It returns that event's
// number and commit position, or -1 for both if there is none.
func (f *indexCursor) within(e *indexEntry, at int64) (last, commit int64, err error) {
	records, err := f.block(e.block)
	last, commit = -1, -1
	for len(records) > 0 && err == nil {
		var s storedRecord
		s, records, err = nextStored(records)
		if s.commit > at {
			break
		}
		if err == nil && s.stream == f.stream && s.kind == Event && s.number != DeletedNumber {
			last, commit = s.number, s.commit
		}
	}
	return last, commit, err
}

func (f *indexCursor) block(at Position) ([]byte, error) {
	key := positionKey(at)
	return openBlock(key, f.log.Get(key))
}
