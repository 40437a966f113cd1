package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"sync/atomic"
)

// diskFile is the database file of a Disk, which bbolt has opened and locked.
type diskFile struct {
	*os.File
	path       string // absolute, so that it stays valid if the working directory changes
	info       fs.FileInfo
	size       atomic.Int64 // the largest size seen so far; bbolt never shrinks the file, so less means truncation
	metaSynced bool         // the newest meta page is known to be on disk; only the writer uses this field
}

func newDiskFile(f *os.File) (*diskFile, error) {
	path, err := filepath.Abs(f.Name())
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}

	opened := &diskFile{File: f, path: path, info: info}
	opened.size.Store(info.Size())
	return opened, nil
}

// ErrRemoved means that the database file was removed or replaced while the server had it open.
var ErrRemoved = errors.New("the file was removed or replaced while the server had it open")

// truncatedError reports that the file was truncated while it was open. It matches both ErrRemoved and ErrDamaged.
type truncatedError struct{ from, to int64 }

// Error implements error.
func (e truncatedError) Error() string {
	return fmt.Sprintf("the file was truncated from %d to %d bytes while the server had it open", e.from, e.to)
}

// Is is called by errors.Is.
func (e truncatedError) Is(target error) bool { return target == ErrRemoved || target == ErrDamaged }

// missing returns an error that wraps ErrRemoved if the open file has been removed, replaced or truncated. Anything
// written to such a file would be lost.
func (f *diskFile) missing() error {
	size := f.size.Load() // load before Stat, or a file that grows in between could look truncated
	info, err := os.Stat(f.path)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && !os.SameFile(info, f.info):
		return fmt.Errorf("%s: %w", f.path, ErrRemoved)
	case err != nil:
		return nil //nolint:nilerr // other errors say nothing about the open file
	case info.Size() < size:
		return withAdvice(f.path, truncatedError{size, info.Size()})
	}

	// Remember the size for the next check, unless a concurrent check has already updated it.
	f.size.CompareAndSwap(size, info.Size())
	return nil
}

// syncMeta rewrites and syncs bbolt's newest meta page, so that the last commit is durable before this process commits
// for the first time.
//
// If the previous server failed to sync its last commit, the new meta page may exist only in the operating system's
// cache, which will not retry the write. Our next commit would then overwrite pages that the older meta page on disk
// still refers to.
func (f *diskFile) syncMeta(db *guardedDB) error {
	if f.metaSynced {
		return nil
	}

	at, err := newestMeta(db)
	if err != nil {
		return err
	}
	page := make([]byte, db.pageSize)
	if _, err := f.ReadAt(page, at); err != nil {
		return err
	}

	if _, err := f.WriteAt(page, at); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	f.metaSynced = true
	return nil
}

// newestMeta returns the file offset of the last commit's meta page. bbolt alternates between pages 0 and 1.
func newestMeta(db *guardedDB) (int64, error) {
	tx, err := db.begin(false)
	if err != nil {
		return 0, err
	}
	defer db.endRead(tx)
	return int64(tx.ID()%2) * db.pageSize, nil
}

// mapHeadroom is how much address space is mapped beyond the end of the file, so that bbolt rarely has to remap it.
// Remapping waits for all readers, and a backup can read for a long time. The extra space uses no memory.
const mapHeadroom = 64 << 30

// mapSize returns how many bytes of address space to map for a file, or 0 to use bbolt's default. Windows gets the
// default, because bbolt would grow the file to the mapped size there.
func mapSize(fileSize int64) int {
	if runtime.GOOS == "windows" || strconv.IntSize < 64 {
		return 0
	}
	return int(fileSize + mapHeadroom)
}

// growth returns how many bytes to add to a full file of the given size. The step is only a fraction of the size, so
// that a compacted file stays small.
func growth(size int64) int {
	const least, most = 32 << 10, 16 << 20
	return int(min(max(size/8, least), most))
}
