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
// If the file was emptied or overwritten, bbolt's Begin panics and never releases its locks. Any later Begin, Rollback,
// Commit or Close would hang. So guardedDB records the panic, and checks for it under a mutex before it calls bbolt. A
// call that cannot afford to wait for the mutex runs in its own goroutine, so that only this goroutine can hang.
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

// begin starts a transaction. End it with endRead or commit, which do not hang if bbolt has panicked while holding its
// locks. A write transaction may also call Rollback directly, which needs none of those locks.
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

// endRead ends a read transaction. If db.gate is locked, it does so in the background, because waiting could deadlock.
// The lock's holder may be waiting for a commit, and a commit that remaps the file waits for all readers to finish.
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

// commit finishes a write transaction by running the given function in a goroutine. If a bbolt panic elsewhere leaves
// that goroutine stuck, commit returns an error instead of hanging. The caller must not use tx afterward.
func (db *guardedDB) commit(tx *bbolt.Tx, do func(*bbolt.Tx) error) error {
	var err error
	done := make(chan struct{}) // closed when err is set
	// Do not lock db.gate for the commit. Otherwise, readers would have to wait for the disk write.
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
