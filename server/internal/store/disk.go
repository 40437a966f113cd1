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
// Staged records are in memory. Commit writes them in one transaction, which ends when they are on disk. Readers use
// read transactions and ignore records after the position that they read at. Each transaction reads one page of records
// and ends before yield is called. So readers do not block the writer or the reuse of free pages, and yield may read
// too without a deadlock.
//
// The file has four buckets. See block.go for blocks.
//
//	state    the format, the tip, and up to where the log is scavenged
//	log      blocks of records, by the position of their first record
//	streams  which block has which events, by the id of the stream and the number of the first event
//	names    the ids of streams, by name
//
// The memory of a Disk does not grow with the log. A start reads only the state and the end of the log.
type Disk struct {
	path   string // absolute
	isNew  bool
	commit func(*bbolt.Tx) error       // replaced by tests, to wait or to fail
	rename func(from, to string) error // the same
	// renamesOpen says that the system can rename open files.
	renamesOpen bool

	// Compact replaces db and file under this lock. The writer reads them without it.
	replacing sync.RWMutex
	db        *guardedDB
	file      *diskFile

	tip       atomic.Pointer[Tip]
	scavenged atomic.Int64
	heads     heads

	// Only the writer uses these.
	staged  Tip
	last    Position // of the last staged record
	order   []stagedRecord
	streams map[headName]*stagedStream // the streams with staged records
	room    []Record                   // memory for the next records, allocated together
	buf     []byte                     // memory for blocks
	free    freeList
	ahead   ahead
	// salvages allows missing event numbers in streams.
	salvages bool
	fatal    error // why nothing can be written any more, nil if it can
}

type stagedRecord struct {
	*Record
	stream *stagedStream // nil if the record is not an event
}

// stagedStream is a stream with staged records.
type stagedStream struct {
	head    head
	records []*Record
	entry   entry // of the current block
	open    bool  // entry has events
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
		follows := r.Number == s.head.last+1 || (d.salvages && r.Number > s.head.last)
		if s.head.tombstoned || (r.Number != DeletedNumber && !follows) {
			return fmt.Errorf("%w: number %d after %d", ErrOrder, r.Number, s.head.last)
		}
		s.head.addEvent(r)
	}
	if len(d.room) == 0 {
		d.room = make([]Record, blockSize)
	}
	stored := &d.room[0]
	d.room = d.room[1:]
	*stored = *r
	if s != nil {
		s.records = append(s.records, stored)
	}
	d.order = append(d.order, stagedRecord{stored, s})
	d.last = r.Position()
	if r.Kind != Pending {
		d.staged.Commit = r.Commit
	}
	return nil
}

// stagedStream returns the staged records of a stream, to add to them.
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
	if len(d.order) == 0 && d.staged == d.Tip() {
		return nil
	}
	if err := d.update(d.write); err != nil {
		return err
	}
	d.heads.committed(d.streams)
	tip := d.staged
	d.tip.Store(&tip)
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

// clearStaged drops everything that is staged.
func (d *Disk) clearStaged() {
	clear(d.order)
	d.order = d.order[:0]
	clear(d.streams)
	if cap(d.buf) > maxKept {
		d.buf = nil
	}
}

// maxKept bounds the memory that is kept from one commit for the next.
const maxKept = 1 << 20

// write writes everything that is staged.
func (d *Disk) write(tx *bbolt.Tx) error {
	w := newBlockWriter(tx, d.buf)
	for _, r := range d.order {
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

// update runs change in one transaction. If the commit fails, nobody knows whether the change was stored, and nothing
// can be written any more.
func (d *Disk) update(change func(*bbolt.Tx) error) error {
	if d.fatal != nil {
		return d.fatal
	}
	id := 0
	err := catchPanics(func() error {
		if err := d.file.confirm(d.db); err != nil {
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
		d.fatal = d.file.missing() // checked after the commit, so that no event is confirmed that was written to a removed file
		return d.fatal
	}
	reached := 0
	readErr := d.read(func(tx *bbolt.Tx) error {
		reached = tx.ID()
		return nil
	})
	if errors.Is(err, ErrDamaged) {
		err = d.explained(err)
	} else {
		err = fmt.Errorf("write %s: %w", d.path, err)
	}
	if readErr != nil || (id > 0 && reached >= id) {
		d.fatal = fmt.Errorf("%w: the last write may or may not be stored, and nothing can be written until the database is reopened", err)
		return d.fatal
	}
	return err
}
