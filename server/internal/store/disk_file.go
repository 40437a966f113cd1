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

// diskFile is the open file of a Disk. bbolt has opened and locked it.
type diskFile struct {
	*os.File
	path      string // absolute, so that it stays valid when the process changes its directory
	info      fs.FileInfo
	size      atomic.Int64 // at least; bbolt never shortens the file
	confirmed bool         // for the writer only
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

// ErrRemoved says that the file of the log was removed or replaced while the server had it open.
var ErrRemoved = errors.New("the file was removed or replaced while the server had it open")

// shortenedError says that the end of the file was cut off, or all of it. It is both ErrRemoved and ErrDamaged.
type shortenedError struct{ from, to int64 }

// Error implements error.
func (e shortenedError) Error() string {
	return fmt.Sprintf("the file was truncated from %d to %d bytes while the server had it open", e.from, e.to)
}

// Is is called by errors.Is.
func (e shortenedError) Is(target error) bool { return target == ErrRemoved || target == ErrDamaged }

// missing returns an error that wraps ErrRemoved if the path does not lead to the open file any more, or if the file
// was shortened. What is written to such a file is lost.
func (f *diskFile) missing() error {
	size := f.size.Load() // loaded first, because the writer may make the file larger meanwhile
	info, err := os.Stat(f.path)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && !os.SameFile(info, f.info):
		return fmt.Errorf("%s: %w", f.path, ErrRemoved)
	case err != nil:
		return nil //nolint:nilerr // other errors say nothing about the open file
	case info.Size() < size:
		return withAdvice(f.path, shortenedError{size, info.Size()})
	}
	f.size.CompareAndSwap(size, info.Size()) // if it was changed meanwhile, the next call does this
	return nil
}

// confirm makes sure that the last commit is on disk before the first new one. If the last server could not sync its
// last commit, the system may show the new meta page to this process although it was never written to the disk, and
// nobody writes it again. The next commit would then overwrite pages that the old meta page on the disk still needs. So
// this function writes the newest meta page again.
func (f *diskFile) confirm(db *guardedDB) error {
	if f.confirmed {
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
	f.confirmed = true
	return nil
}

// newestMeta returns where bbolt has written the meta page of the last commit.
func newestMeta(db *guardedDB) (int64, error) {
	tx, err := db.begin(false)
	if err != nil {
		return 0, err
	}
	defer db.endRead(tx)
	return int64(tx.ID()%2) * db.pageSize, nil
}

// mapRoom is how much a file can grow before bbolt has to map it again. For that, bbolt waits for all readers, and a
// backup reads for a long time. The room costs addresses and no memory.
const mapRoom = 64 << 30

// mapSize returns how much of the address space a file gets, 0 for the default of bbolt. On Windows, the file would get
// this size too.
func mapSize(fileSize int64) int {
	if runtime.GOOS == "windows" || strconv.IntSize < 64 {
		return 0
	}
	return int(fileSize + mapRoom)
}

// growth returns by how many bytes a file of this size grows when it is full. It is a small part, so that a
// file stays small after Compact.
func growth(size int64) int {
	const least, most = 32 << 10, 16 << 20
	return int(min(max(size/8, least), most))
}
