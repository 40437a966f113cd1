package store

import (
	"encoding/binary"

	"go.etcd.io/bbolt"
)

// bbolt writes the list of all free pages with each commit. Between a scavenge of 1 GB and a Compact that succeeds, that
// would be 2 MB for each event. So a long list is left out, and written when the store is closed. If the process is
// killed before that, the next start finds the free pages by reading the page headers of the whole file.

// freeList decides whether a commit leaves out the list of free pages. It is for the writer only.
type freeList struct {
	long    bool // it was too long the last time that it was written
	commits int  // since then
	skipped bool // the last commit has left it out
}

const (
	// longFreeList is the size from which on the list is left out.
	longFreeList = 64 << 10
	// A long list is written once in so many commits, to find out whether it still is long. A short one is measured
	// once in so many commits.
	tryLongFreeList, measureFreeList = 4096, 32
)

// opened is called with the size of the list in a file that was opened, 0 if the list was left out.
func (f *freeList) opened(size int64) {
	f.skipped = size == 0
	f.long = f.skipped || size >= longFreeList
}

// skip reports whether the next commit leaves out the list.
func (f *freeList) skip() bool {
	f.commits++
	f.skipped = f.long && f.commits < tryLongFreeList
	return f.skipped
}

// measure is called before a commit that frees many pages. After it, committed measures the list.
func (f *freeList) measure() {
	if !f.long {
		f.commits = measureFreeList
	}
}

// committed measures the list, if the last commit has written it.
func (f *freeList) committed(d *Disk) {
	if f.skipped || (!f.long && f.commits < measureFreeList) {
		return
	}
	f.commits = 0
	size, err := d.file.freeListSize(d.db)
	f.long = err == nil && size >= longFreeList
}

// freeListSize returns the size of the list of free pages in the file, 0 if it was left out.
func (f *diskFile) freeListSize(db *guardedDB) (int64, error) {
	at, err := newestMeta(db)
	if err != nil {
		return 0, err
	}
	size := db.pageSize
	m, err := readMeta(f, at)
	if err != nil || m.freeList == noFreeList {
		return 0, err
	}
	header := make([]byte, pageHeaderSize)
	if _, err := f.ReadAt(header, int64(m.freeList)*size); err != nil {
		return 0, err
	}
	return (int64(binary.NativeEndian.Uint32(header[12:])) + 1) * size, nil
}

// writeFreeList writes the list if the last commit has left it out. An error only makes the next start slower.
func (d *Disk) writeFreeList() {
	if !d.free.skipped || d.fatal != nil || d.file.missing() != nil {
		return
	}
	d.db.NoFreelistSync = false
	if tx, err := d.db.begin(true); err == nil {
		_ = d.db.commit(tx, (*bbolt.Tx).Commit)
	}
}
