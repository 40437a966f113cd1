package store

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"

	"go.etcd.io/bbolt"
)

// guardedDB is a database of bbolt in which no caller waits for a lock that a panic has left behind.
//
// If the file was emptied or overwritten, Begin of bbolt panics and keeps locks that Begin, Rollback, Commit and Close
// need. So only one Begin runs at a time, under gate, and a panic marks the database as broken. Calls under gate check
// the mark first and leave a broken database alone. A call that cannot wait for gate runs in a goroutine of its own.
// If the database breaks meanwhile, that goroutine may never end, but nobody waits for it.
type guardedDB struct {
	*bbolt.DB
	file     *os.File
	pageSize int64 // kept here, because Info of bbolt touches the mapping
	// begin closes broken after it has set cause. Nothing is sent.
	broken chan struct{}
	// sharers is how many backups use the database beside its Disk. See release.
	sharers atomic.Int32

	gate  sync.Mutex
	cause error // why the database is broken, nil if it is not
}

// begin starts a transaction. End it with endRead or commit. A writable one may also be rolled back directly, because
// that needs no lock.
func (db *guardedDB) begin(writable bool) (tx *bbolt.Tx, err error) {
	db.gate.Lock()
	defer db.gate.Unlock()
	if db.cause != nil {
		return nil, db.cause
	}
	err = catchPanics(func() (err error) {
		tx, err = db.Begin(writable)
		return err
	})
	if errors.Is(err, ErrDamaged) {
		db.cause = err
		close(db.broken)
	}
	return tx, err
}

// endRead ends a read transaction. It must not wait for gate: a Begin under gate may wait for a commit that maps the
// file again, and that commit waits for this transaction.
func (db *guardedDB) endRead(tx *bbolt.Tx) {
	if !db.gate.TryLock() {
		go func() { _ = tx.Rollback() }()
		return
	}
	defer db.gate.Unlock()
	if db.cause == nil {
		_ = tx.Rollback()
	}
}

// commit ends a writable transaction with do. It does not take gate, because readers would then wait for the disk. The
// caller must not use tx any more.
func (db *guardedDB) commit(tx *bbolt.Tx, do func(*bbolt.Tx) error) error {
	var err error
	done := make(chan struct{}) // closed when err is set
	go func() {
		defer close(done)
		err = catchPanics(func() error {
			defer func() { _ = tx.Rollback() }() // it does nothing after Commit
			return do(tx)
		})
	}()
	select {
	case <-done:
		return err
	case <-db.broken:
		return db.cause
	}
}

// release ends the use of the database by its Disk or by a backup. The last of them closes it. That happens only to a
// file that Compact has replaced, so an error does not matter.
func (db *guardedDB) release() {
	if db.sharers.Add(-1) < 0 {
		_ = db.Close()
	}
}

// Close closes the database. Of a broken one it closes only the file, whose mapping stays until the process ends.
// Closing the file keeps a commit that nobody waits for from writing to it later.
func (db *guardedDB) Close() error {
	db.gate.Lock()
	defer db.gate.Unlock()
	if db.cause != nil {
		return errors.Join(unlockFile(db.file), db.file.Close())
	}
	return db.DB.Close()
}
