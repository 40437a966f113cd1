package store

import (
	"fmt"

	"go.etcd.io/bbolt"
)

// diskScavenged lists the records that a scavenge will remove from the file, grouped by block and in log order. It
// needs only a few bytes of memory per record.
type diskScavenged struct {
	disk   *Disk
	to     int64
	blocks []scavengedBlock
}

// scavengedBlock lists the records that a scavenge will remove from one block.
type scavengedBlock struct {
	at      Position
	removed []uint16 // the indexes of the records to remove, or nil to remove the whole block
}

// blocksPerStep is how many blocks are changed in one transaction.
const blocksPerStep = 128

// Scavenge implements Store.
func (d *Disk) Scavenge(drop func(*Record) (bool, error)) (Scavenged, error) {
	found := &diskScavenged{disk: d, to: d.Tip().Commit}
	next, more := Position{}, true
	for more {
		var p page
		if err := d.read(func(tx *bbolt.Tx) error { return p.block(tx, &next, found.to, &more) }); err != nil {
			return nil, err
		}

		b := scavengedBlock{at: next}
		next.Prepare++
		for i, r := range p.found {
			if r.Commit > found.to {
				continue
			}
			gone, err := drop(r)
			if err != nil {
				return nil, err
			}
			if gone {
				b.removed = append(b.removed, uint16(i))
			}
		}

		if len(b.removed) > 0 {
			if len(b.removed) == len(p.found) {
				b.removed = nil
			}
			found.blocks = append(found.blocks, b)
		}
	}
	return found, nil
}

// block loads the next block of log records into the page. It searches from *at, and updates *at to where the block
// starts. It sets *more to false if no block is left up to the commit position "to".
func (p *page) block(tx *bbolt.Tx, at *Position, to int64, more *bool) error {
	k, v := tx.Bucket(bucketLog).Cursor().Seek(positionKey(*at))
	*more = len(k) == positionSize && parsePosition(k).Commit <= to
	if !*more {
		return nil
	}

	*at = parsePosition(k)
	_, err := p.matchLog(k, v, func(Position) bool { return true }, Staged)
	p.addCopies(p.matches, false)
	return err
}

// Apply implements Scavenged. If the caller stops early, the next scavenge removes the rest.
func (s *diskScavenged) Apply() (more bool, err error) {
	n := min(blocksPerStep, len(s.blocks))
	if n == 0 {
		return false, nil
	}

	d := s.disk
	d.scavenged.Store(s.to) // set before removing anything, or readers would mistake the missing records for damage
	d.free.measureNext()
	err = d.update(func(tx *bbolt.Tx) error {
		for i := range s.blocks[:n] {
			if err := s.blocks[i].apply(tx); err != nil {
				return err
			}
		}
		return putScavenged(tx, s.to)
	})
	d.heads.clear()
	if err != nil {
		return false, err
	}

	s.blocks = s.blocks[n:]
	return len(s.blocks) > 0, nil
}

// apply rewrites the block without the scavenged records, and updates the index entries that point to it. A block that
// becomes empty is deleted.
func (b *scavengedBlock) apply(tx *bbolt.Tx) error {
	log, key := tx.Bucket(bucketLog), positionKey(b.at)
	records, err := openBlock(key, log.Get(key))
	if err != nil {
		return err
	}

	kept := make([]byte, checksumSize, checksumSize+len(records))
	entries := make(map[entryID]*keptEntry)
	gone := b.removed
	for i := 0; len(records) > 0; i++ {
		var s storedRecord
		if s, records, err = nextStored(records); err != nil {
			return err
		}

		remove := b.removed == nil
		if len(gone) > 0 && int(gone[0]) == i {
			remove = true
			gone = gone[1:]
		}

		if s.kind == Event {
			id := entryID{s.stream, s.number == DeletedNumber}
			e := entries[id]
			if e == nil {
				e = &keptEntry{anyNumber: s.number}
				entries[id] = e
			}
			if remove {
				e.changed = true
			} else {
				e.last = s.number
				e.commit = s.commit
				e.kept = true
			}
		}
		if !remove {
			kept = append(kept, s.raw...)
		}
	}

	streams := tx.Bucket(bucketStreams)
	for id, e := range entries {
		if !e.changed {
			continue
		}
		if err := e.put(streams, id.stream, b.at); err != nil {
			return err
		}
	}

	if len(kept) == checksumSize {
		return log.Delete(key)
	}
	return putBlock(log, b.at, kept)
}

// entryID identifies one of the index entries that point to a block. A stream can have two: one for its events and one
// for its tombstone.
type entryID struct {
	stream    uint64
	tombstone bool
}

// keptEntry tracks which events of an index entry survive a scavenge.
type keptEntry struct {
	anyNumber int64 // the number of any event in the entry, used to find the entry in the index
	changed   bool  // true if the scavenge removes any of this index entry's events
	kept      bool  // true if the scavenge keeps any of this index entry's events
	last      int64
	commit    int64
}

// put updates the index entry to end at its last surviving event, or deletes the entry if no event survives.
func (e *keptEntry) put(streams *bbolt.Bucket, stream uint64, block Position) error {
	k, v := lastUpTo(streams.Cursor(), entryKey(stream, e.anyNumber))
	if k == nil {
		return fmt.Errorf("%w: an event is missing from its stream", ErrDamaged)
	}
	entry, err := parseEntry(k, v)
	if err != nil {
		return err
	}
	if entry.stream != stream || entry.block != block {
		return fmt.Errorf("%w: an event is missing from its stream", ErrDamaged)
	}

	if !e.kept {
		return streams.Delete(entry.key())
	}
	entry.last = e.last
	entry.commit = e.commit
	return streams.Put(entry.key(), entry.value())
}
