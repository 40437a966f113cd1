package store

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"

	"go.etcd.io/bbolt"
)

// guardedDB wraps a bbolt database so that a panic inside bbolt cannot block other callers forever.
//
// If the file was emptied or overwritten, bbolt's Begin panics while holding locks that Begin, Rollback, Commit and
// Close need. So Begin runs under the mutex gate, and a panic marks the database as broken. Other calls take gate too,
// and do not enter a broken database. A call that cannot wait for gate runs in its own goroutine. If the database
// breaks meanwhile, that goroutine may hang, but no caller waits for it.
type guardedDB struct {
	*bbolt.DB
	file     *os.File
	pageSize int64 // cached, because bbolt's Info reads the memory map, which can fault
	// broken is closed when bbolt panics in begin, after cause has been set. Nothing is sent on it.
	broken chan struct{}
	// backups counts the backups that are reading the database. They keep it open even after Compact has replaced it.
	backups atomic.Int32

	gate  sync.Mutex
	cause error // the error that broke the database, or nil if it is usable
}

// begin starts a transaction, which the caller must end with endRead or commit. A write transaction may also be rolled
// back directly, because that needs none of the locks that a panic leaves held.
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

// endRead ends a read transaction without waiting for the gate mutex. Waiting could deadlock: a Begin that holds the
// mutex may wait for a commit that remaps the file, and that commit waits for this transaction.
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

// commit calls do to commit a write transaction, and returns early if the database breaks meanwhile. The caller must
// not use tx afterward. commit does not lock gate, because readers would then have to wait for the disk.
func (db *guardedDB) commit(tx *bbolt.Tx, do func(*bbolt.Tx) error) error {
	var err error
	done := make(chan struct{}) // closed when err is set
	go func() {
		defer close(done)
		err = catchPanics(func() error {
			defer func() { _ = tx.Rollback() }() // Rollback does nothing if the commit has succeeded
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

// release drops the Disk's or a backup's reference to the database, and closes it if that was the last reference.
func (db *guardedDB) release() {
	if db.backups.Add(-1) < 0 {
		_ = db.Close() // an error is harmless, because Compact has already replaced this file
	}
}

// Close closes the database. If it is broken, Close closes only the file, so that an abandoned commit cannot write to
// it later. The memory map then stays until the process exits.
func (db *guardedDB) Close() error {
	db.gate.Lock()
	defer db.gate.Unlock()
	if db.cause != nil {
		return errors.Join(unlockFile(db.file), db.file.Close())
	}
	return db.DB.Close()
}
