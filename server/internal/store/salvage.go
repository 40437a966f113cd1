package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strings"

	"github.com/google/uuid"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// Salvaged reports what Salvage has recovered and what is lost.
type Salvaged struct {
	Events int64    // the number of saved events
	Damage []string // what is damaged; empty for a log without damage
	Lost   []Gap    // lost events, as far as the index of streams can be read
}

// Gap is a range of consecutive events that are missing from a stream.
type Gap struct {
	Stream      string // a name of over 255 bytes is shortened, and ends in "..."
	First, Last int64
}

// Salvage copies all readable records from the database in one directory to a new database in another. It does not
// change the original.
//
// It reads the log through the index, and where the index is damaged, it scans the whole file for blocks of records.
// Blocks have checksums, so a recovered record is never corrupt, but some blocks may contain events that a scavenge had
// removed.
func Salvage(ctx context.Context, from, to string) (*Salvaged, error) {
	path := filepath.Join(from, DiskFile)
	switch _, err := os.Stat(filepath.Join(to, DiskFile)); {
	case err == nil:
		return nil, fmt.Errorf("the directory %s already contains a database: choose a new one", to)
	case !errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("check directory %s: %w", to, err)
	}

	pages, unlock, err := lockPages(path)
	if errors.Is(err, bolterrors.ErrTimeout) {
		err = errInUse(from)
	}
	if err != nil {
		return nil, err
	}
	defer unlock()

	s := &salvage{ctx: ctx, pages: pages}
	if err := s.findDamage(); err != nil {
		return nil, err
	}

	if s.to, err = OpenDisk(to, 0); err != nil {
		return nil, err
	}
	s.to.allowGaps = true
	err = s.copyAll()
	if err == nil && s.Events == 0 {
		err = fmt.Errorf("%s: no readable events", path)
	}
	if err = errors.Join(err, s.to.Close()); err != nil {
		return nil, errors.Join(err, os.Remove(filepath.Join(to, DiskFile)))
	}

	return &s.Salvaged, s.findLost()
}

// salvage holds the state of one call of Salvage.
type salvage struct {
	Salvaged
	ctx   context.Context //nolint:containedctx // the functions that need it are called by a treeReader
	pages *pageFile
	to    *Disk

	tip       Tip // the end of the log in the damaged file
	scavenged int64
	ahead     int64 // the position where an unfinished large append starts, or 0 if there is none

	damagedRanges  []keyRange // the key ranges in which the log's tree of pages is damaged
	recovered      []element  // the blocks in damaged key ranges that a scan of the file has recovered, sorted by key
	copied         int        // how many of the recovered blocks have been copied or skipped
	corruptRanges  []keyRange // the key ranges of blocks that failed their checksum, in order
	inCorruptRange bool       // the previous block was damaged, and no intact block has followed yet
	lastKey        []byte     // the key of the last intact block
	stagedBytes    int        // how many bytes have been copied since the last commit
}

// keyRange is the range of keys [low, high). A nil high means that there is no upper limit.
type keyRange struct{ low, high []byte }

func (r keyRange) has(key []byte) bool {
	return bytes.Compare(key, r.low) >= 0 && (r.high == nil || bytes.Compare(key, r.high) < 0)
}

func contains(all []keyRange, key []byte) bool {
	return slices.ContainsFunc(all, func(r keyRange) bool { return r.has(key) })
}

// findDamage finds the key ranges in which the log's tree of pages is damaged. It then scans the whole file for intact
// blocks that belong in those ranges.
func (s *salvage) findDamage() error {
	if err := s.readState(); err != nil {
		return err
	}

	// Skip free pages in the search for lost data, but only if both of bbolt's meta pages are intact. With one damaged,
	// we may have an outdated free list, which still marks the pages of the newest events as free.
	var free map[uint64]bool
	if s.pages.metas == 2 {
		free = s.pages.freePages()
	} else {
		s.report(errors.New("a meta page is damaged, so the last events may be missing"))
		s.damagedRanges = append(s.damagedRanges, keyRange{low: positionKey(Position{Commit: s.tip.End})})
	}

	t := treeReader{pageFile: s.pages, visit: func(*element) error { return s.ctx.Err() }}
	t.onDamage = func(low, high []byte, err error) error {
		s.damagedRanges = append(s.damagedRanges, keyRange{bytes.Clone(low), bytes.Clone(high)})
		s.report(err)
		return nil
	}
	if err := t.bucket(bucketLog); err != nil || len(s.damagedRanges) == 0 {
		return err
	}

	// Scan every page after the two meta pages, because the tree no longer leads to all blocks.
	for id := uint64(2); id < uint64(s.pages.size/s.pages.pageSize); id++ {
		if err := s.ctx.Err(); err != nil {
			return err
		}
		if free[id] {
			continue
		}
		page, err := s.pages.page(id)
		if err != nil {
			continue
		}

		all, isLeaf, _ := elements(page)
		for _, e := range all {
			if _, err := openBlock(e.key, e.value); isLeaf && err == nil && contains(s.damagedRanges, e.key) {
				s.recovered = append(s.recovered, element{key: bytes.Clone(e.key), value: bytes.Clone(e.value)})
			}
		}
	}

	// The scan may find several versions of a block. Keep the shortest, because only a scavenge rewrites a block, and
	// it makes the block shorter.
	slices.SortFunc(s.recovered, func(a, b element) int {
		return cmp.Or(bytes.Compare(a.key, b.key), cmp.Compare(len(a.value), len(b.value)))
	})
	s.recovered = slices.CompactFunc(s.recovered, func(a, b element) bool { return bytes.Equal(a.key, b.key) })
	return nil
}

// freePages returns the set of free page numbers. The set is empty if the file's free list cannot be read.
func (p *pageFile) freePages() map[uint64]bool {
	free := make(map[uint64]bool)
	ids, _ := p.readFreeList()
	for at := 0; at < len(ids); at += 8 {
		free[uint64At(ids, at)] = true
	}
	return free
}

// report adds err to the damage that is shown to the user, unless the same message is already listed.
func (s *salvage) report(err error) {
	text := strings.TrimPrefix(err.Error(), ErrDamaged.Error()+": ")
	if !slices.Contains(s.Damage, text) {
		s.Damage = append(s.Damage, text)
	}
}

// copyAll copies every readable block to the new database in log order, and then writes that database's state.
func (s *salvage) copyAll() error {
	t := treeReader{pageFile: s.pages, onDamage: func(_, _ []byte, _ error) error { return nil }}
	t.visit = func(e *element) error {
		if err := s.copyRecovered(e.key); err != nil {
			return err
		}
		return s.copyBlock(e.key, e.value)
	}
	if err := t.bucket(bucketLog); err != nil {
		return err
	}

	if err := s.copyRecovered(nil); err != nil {
		return err
	}
	s.endCorruptRange(nil)
	return s.writeState()
}

// copyRecovered copies the blocks that the file scan recovered and whose keys are less than the given key. A nil key
// copies all remaining blocks.
func (s *salvage) copyRecovered(before []byte) error {
	for ; s.copied < len(s.recovered); s.copied++ {
		e := s.recovered[s.copied]
		if before != nil && bytes.Compare(e.key, before) >= 0 {
			if bytes.Equal(e.key, before) {
				s.copied++ // the caller has its own copy of this block, so skip the recovered one
			}
			return nil
		}
		if err := s.copyBlock(e.key, e.value); err != nil {
			return err
		}
	}
	return nil
}

// endCorruptRange records and reports the preceding run of damaged blocks, if there is one. next is the key of the
// intact block that ends the run, or nil at the end of the log.
func (s *salvage) endCorruptRange(next []byte) {
	if !s.inCorruptRange {
		return
	}

	s.inCorruptRange = false
	r := keyRange{low: append(bytes.Clone(s.lastKey), 0), high: bytes.Clone(next)}
	s.corruptRanges = append(s.corruptRanges, r)

	where := "the records"
	switch {
	case s.lastKey != nil && next != nil:
		where += fmt.Sprintf(" between positions %v and %v", parsePosition(s.lastKey), parsePosition(next))
	case s.lastKey != nil:
		where += fmt.Sprintf(" after position %v", parsePosition(s.lastKey))
	case next != nil:
		where += fmt.Sprintf(" before position %v", parsePosition(next))
	}
	s.report(errors.New(where + " have a checksum mismatch"))
}

// bytesPerCommit is roughly how many bytes Salvage writes in one transaction.
const bytesPerCommit = 4 << 20

// copyBlock copies the records of a block, unless the block is damaged.
func (s *salvage) copyBlock(key, value []byte) error {
	if err := s.ctx.Err(); err != nil {
		return err
	}
	if s.ahead > 0 && bytes.Compare(key, positionKey(Position{Commit: s.ahead})) >= 0 {
		return nil
	}

	records, err := openBlock(key, value)
	if err != nil { // do not use the key, which may be damaged too
		s.inCorruptRange = true
		return nil //nolint:nilerr // endCorruptRange reports it
	}
	s.endCorruptRange(key)
	s.lastKey = append(s.lastKey[:0], key...)

	for len(records) > 0 {
		var stored storedRecord
		if stored, records, err = nextStored(records); err != nil {
			s.report(err)
			return nil
		}

		r := Record{
			Kind:    stored.kind,
			Stream:  string(stored.name),
			Number:  stored.number,
			ID:      uuid.UUID(stored.id),
			Type:    string(stored.typ),
			Commit:  stored.commit,
			Prepare: stored.prepare,
			Created: stored.created,
			Encoded: bytes.Clone(stored.encoded),
		}
		switch err := s.to.Stage(r.Commit+1, r); {
		case errors.Is(err, ErrOrder): // skip a record that is out of order: it is left over from a failed commit
			s.report(err)
			continue
		case err != nil:
			return err
		}
		if r.Kind == Event {
			s.Events++
		}
	}

	s.stagedBytes += len(value)
	if s.stagedBytes < bytesPerCommit {
		return nil
	}
	s.stagedBytes = 0
	return s.to.Commit()
}

// readState reads what it can of the damaged file's state: the end of the log, the position of the last scavenge, and
// the start of an unfinished append.
func (s *salvage) readState() error {
	s.tip = Tip{Commit: -1}
	s.scavenged = -1
	t := treeReader{pageFile: s.pages, onDamage: func(_, _ []byte, err error) error { s.report(err); return nil }}
	t.visit = func(e *element) error {
		switch {
		case bytes.Equal(e.key, keyTip) && len(e.value) == positionSize:
			p := parsePosition(e.value)
			s.tip = Tip{Commit: p.Commit, End: p.Prepare}
		case bytes.Equal(e.key, keyScavenged) && len(e.value) == 8:
			s.scavenged = int64(binary.BigEndian.Uint64(e.value))
		case bytes.Equal(e.key, keyAhead) && len(e.value) > 8:
			s.ahead = int64(binary.BigEndian.Uint64(e.value))
		}
		return nil
	}
	return t.bucket(bucketState)
}

// writeState finishes the new database by storing where its log ends, and which part of the log may have gaps.
func (s *salvage) writeState() error {
	d := s.to
	// If the stored end of the log is lost or outdated, choose one that is safely past the last record copied. We do
	// not know where that record ends, so assume the largest possible size. Unused positions do no harm.
	if last := d.staged; s.tip.End < last.End {
		const largestRecord = 64 << 20
		s.tip = Tip{Commit: last.Commit, End: last.End + largestRecord}
	}
	d.staged = s.tip
	if err := d.Commit(); err != nil {
		return err
	}

	// Mark a damaged log as scavenged, so that readers accept the gaps that lost events leave in streams.
	if len(s.Damage) > 0 {
		s.scavenged = s.tip.Commit
	}
	d.scavenged.Store(s.scavenged)
	return d.update(func(tx *bbolt.Tx) error { return putScavenged(tx, s.scavenged) })
}

// findLost lists the events that could not be recovered. It finds them by searching the stream index for entries that
// point to lost blocks.
func (s *salvage) findLost() error {
	if len(s.Damage) == 0 {
		return nil
	}

	gaps := make(map[uint64][]Gap) // keyed by the numeric stream ID
	t := treeReader{pageFile: s.pages, onDamage: func(_, _ []byte, _ error) error { return nil }}
	t.visit = func(e *element) error {
		entry, err := parseEntry(e.key, e.value)
		if err != nil || !s.isLost(positionKey(entry.block)) {
			return s.ctx.Err()
		}

		all := gaps[entry.stream]
		if n := len(all); n > 0 && all[n-1].Last+1 == entry.first {
			all[n-1].Last = entry.last
		} else {
			gaps[entry.stream] = append(all, Gap{First: entry.first, Last: entry.last})
		}
		return nil
	}
	if err := t.bucket(bucketStreams); err != nil {
		return err
	}

	// The gaps found so far are keyed by numeric stream ID. Look up each stream's name for the report.
	t.visit = func(e *element) error {
		if len(e.value) != 8 || len(e.key) == 0 {
			return nil
		}
		for _, gap := range gaps[binary.BigEndian.Uint64(e.value)] {
			gap.Stream = nameOfKey(e.key)
			s.Lost = append(s.Lost, gap)
		}
		return s.ctx.Err()
	}
	return t.bucket(bucketNames)
}

// isLost reports whether the block with this key could not be recovered, because it is corrupt or was not found.
func (s *salvage) isLost(key []byte) bool {
	i := sort.Search(len(s.corruptRanges), func(i int) bool {
		return s.corruptRanges[i].high == nil || bytes.Compare(key, s.corruptRanges[i].high) < 0
	})
	if i < len(s.corruptRanges) && s.corruptRanges[i].has(key) {
		return true
	}
	_, found := slices.BinarySearchFunc(s.recovered, key, func(e element, key []byte) int { return bytes.Compare(e.key, key) })
	return !found && contains(s.damagedRanges, key)
}
