package store

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"go.etcd.io/bbolt"
)

// Disk is a store in a file.
//
// Staged records are kept in memory. Commit writes them in one bbolt transaction, and returns when they are on disk.
// Readers use read transactions and ignore records after the position that they read at. Each transaction reads one
// page of records and ends before yield is called. So readers block neither the writer nor the reuse of free pages, and
// yield can start another read without a deadlock.
//
// The file has four buckets. See block.go for blocks.
//
//	state    the format, the tip, and up to where the log is scavenged
//	log      blocks of records, by the position of their first record
//	streams  which block has which events, by the id of the stream and the number of the first event
//	names    the ids of streams, by name
//
// The memory use of a Disk does not grow with the log. Opening it normally reads only the state and the end of the log.
type Disk struct {
	path   string // absolute
	isNew  bool
	commit func(*bbolt.Tx) error       // commits a transaction; tests replace it to block or fail
	rename func(from, to string) error // renames a file; tests replace it to block or fail
	// renamesOpen is true if the operating system can rename a file that is open.
	renamesOpen bool

	// replacing guards db and file, which Compact swaps for new ones. The writer may read both without the lock,
	// because Compact also runs in the writer.
	replacing sync.RWMutex
	db        *guardedDB
	file      *diskFile

	tip       atomic.Pointer[Tip]
	scavenged atomic.Int64
	heads     headCache

	// Only the writer uses the following fields.
	staged        Tip
	last          Position // the position of the last staged record
	stagedRecords []stagedRecord
	streams       map[headName]*stagedStream // the streams with staged records
	slab          []Record                   // preallocated memory for the next records
	buf           []byte                     // reused by each commit to encode its blocks
	free          freeList
	ahead         ahead
	// allowGaps allows gaps in the event numbers of a stream. Salvage sets it, because it skips unreadable events.
	allowGaps bool
	fatal     error // once set, every write fails with this error
}

type stagedRecord struct {
	*Record
	stream *stagedStream // nil if the record is not an event
}

// stagedStream holds the uncommitted events of one stream, and the stream's state including those events.
type stagedStream struct {
	head    head
	records []*Record
	entry   indexEntry // the stream's index entry for the block that is being written
	open    bool       // true while the entry field holds data that has yet to be written to the index
}

// Tip implements Store.
func (d *Disk) Tip() Tip { return *d.tip.Load() }

// ScavengedTo implements Store.
func (d *Disk) ScavengedTo() int64 { return d.scavenged.Load() }

// Path returns the path of the file.
func (d *Disk) Path() string { return d.path }

// IsNew reports whether OpenDisk has created the file.
func (d *Disk) IsNew() bool { return d.isNew }

// Missing returns an error that wraps ErrRemoved if the file was removed, replaced or shortened since it was opened.
func (d *Disk) Missing() error {
	d.replacing.RLock()
	defer d.replacing.RUnlock()
	return d.file.missing()
}

// Close implements Store.
func (d *Disk) Close() error {
	d.writeFreeList()
	return d.db.Close()
}

// Stage implements Store.
func (d *Disk) Stage(end int64, records ...Record) error {
	if d.fatal != nil {
		return d.fatal
	}
	if d.ahead.from > 0 && end > d.ahead.from {
		return fmt.Errorf("%w: position %d is occupied by an unfinished append", ErrOrder, end)
	}

	for i := range records {
		if err := d.stage(&records[i]); err != nil {
			return err
		}
	}
	d.staged.End = end
	return nil
}

// stage checks that r is in order, and keeps a copy of it in memory until the next commit.
func (d *Disk) stage(r *Record) error {
	if !d.last.Before(r.Position()) || r.Prepare > r.Commit {
		return fmt.Errorf("%w: position %v after %v", ErrOrder, r.Position(), d.last)
	}

	var s *stagedStream
	if r.Kind == Event {
		var err error
		if s, err = d.stagedStream(r.Stream); err != nil {
			return err
		}
		follows := r.Number == s.head.last+1 || (d.allowGaps && r.Number > s.head.last)
		if s.head.tombstoned || (r.Number != DeletedNumber && !follows) {
			return fmt.Errorf("%w: number %d after %d", ErrOrder, r.Number, s.head.last)
		}
		s.head.addEvent(r)
	}

	if len(d.slab) == 0 {
		d.slab = make([]Record, slabSize)
	}
	stored := &d.slab[0]
	d.slab = d.slab[1:]
	*stored = *r

	if s != nil {
		s.records = append(s.records, stored)
	}
	d.stagedRecords = append(d.stagedRecords, stagedRecord{stored, s})
	d.last = r.Position()
	if r.Kind != Pending {
		d.staged.Commit = r.Commit
	}
	return nil
}

// stagedStream returns the uncommitted state of a stream. On first use, it starts from the stream's committed head.
func (d *Disk) stagedStream(stream string) (*stagedStream, error) {
	name := nameOf(stream)
	if s := d.streams[name]; s != nil {
		return s, nil
	}

	h, err := d.headOf(name, d.Tip().Commit)
	if err != nil {
		return nil, err
	}
	s := &stagedStream{head: h}
	d.streams[name] = s
	return s, nil
}

// Commit implements Store.
func (d *Disk) Commit() error {
	if d.fatal != nil {
		return d.fatal
	}
	if len(d.stagedRecords) == 0 && d.staged == d.Tip() {
		return nil
	}

	if err := d.update(d.write); err != nil {
		return err
	}

	d.heads.committed(d.streams)
	d.tip.Store(new(d.staged))
	d.clearStaged()
	return nil
}

// Rollback implements Store.
func (d *Disk) Rollback() error {
	d.clearStaged()
	d.staged = d.Tip()
	d.last = Position{d.staged.End - 1, d.staged.End - 1}
	return d.fatal
}

// clearStaged discards the staged records, and frees the encoding buffer if it has grown too large.
func (d *Disk) clearStaged() {
	clear(d.stagedRecords)
	d.stagedRecords = d.stagedRecords[:0]
	clear(d.streams)
	if cap(d.buf) > maxReusedBytes {
		d.buf = nil
	}
}

// maxReusedBytes is the size of the largest buffer that is kept for reuse. Larger buffers are left to the garbage
// collector.
const maxReusedBytes = 1 << 20

// write stores the staged records and the new end of the log in tx.
func (d *Disk) write(tx *bbolt.Tx) error {
	w := newBlockWriter(tx, d.buf)
	for _, r := range d.stagedRecords {
		if err := w.add(r); err != nil {
			return err
		}
	}
	if err := w.flush(); err != nil {
		return err
	}

	d.buf = w.buf
	return putTip(tx, d.staged)
}

// update runs change in a write transaction and commits it. If a failure leaves it unknown whether the change was
// stored, all further writes fail.
func (d *Disk) update(change func(*bbolt.Tx) error) error {
	if d.fatal != nil {
		return d.fatal
	}

	id := 0
	err := catchPanics(func() error {
		if err := d.file.syncMeta(d.db); err != nil {
			return err
		}

		tx, err := d.db.begin(true)
		if err != nil {
			return err
		}
		id = tx.ID()
		if err := catchPanics(func() error { return change(tx) }); err != nil {
			_ = tx.Rollback()
			return err
		}

		d.db.AllocSize = growth(tx.Size())
		d.db.NoFreelistSync = d.free.skip()
		return d.db.commit(tx, d.commit)
	})
	if err == nil {
		d.free.committed(d)
		// Check for a removed file after the commit. Otherwise, we could acknowledge events that are already lost.
		d.fatal = d.file.missing()
		return d.fatal
	}

	// A commit can fail and still take effect. To detect that, read the ID of the file's latest transaction.
	reached := 0
	readErr := d.read(func(tx *bbolt.Tx) error {
		reached = tx.ID()
		return nil
	})

	if errors.Is(err, ErrDamaged) {
		err = d.explainDamage(err)
	} else {
		err = fmt.Errorf("write %s: %w", d.path, err)
	}

	mayBeStored := readErr != nil || (id > 0 && reached >= id)
	if mayBeStored {
		d.fatal = fmt.Errorf("%w: the last write may or may not be stored, and nothing can be written until the database is reopened", err)
		return d.fatal
	}
	return err
}
