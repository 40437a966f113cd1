package store

import (
	"encoding/binary"

	"go.etcd.io/bbolt"
)

// By default, bbolt writes its whole list of free pages with each commit. After a scavenge of 1 GB, that would be 2 MB
// for each event until Compact succeeds. So commits skip a long list, and it is written when the store is closed. If
// the process is killed before that, the next start finds the free pages by reading every page header in the file.

// freeList decides whether a commit should skip writing bbolt's list of free pages, which is slow when the list is
// long. Only the writer uses it.
type freeList struct {
	long    bool // the list was too long when it was last measured
	commits int  // the number of commits since the list was last measured
	skipped bool // the last commit did not write the list
}

const (
	// longFreeList is the size in bytes at which the list of free pages becomes too long to write with every commit.
	longFreeList = 64 << 10
	// A long free list is still written every tryLongFreeList commits, to see whether it has shrunk. A short list is
	// measured every measureFreeList commits.
	tryLongFreeList, measureFreeList = 4096, 32
)

// opened initializes f from the size of the free list in a newly opened file. size is 0 if the file has no list.
func (f *freeList) opened(size int64) {
	f.skipped = size == 0
	f.long = f.skipped || size >= longFreeList
}

// skip counts a commit that is about to run, and reports whether it should skip writing the free list.
func (f *freeList) skip() bool {
	f.commits++
	f.skipped = f.long && f.commits < tryLongFreeList
	return f.skipped
}

// measureNext requests that a short free list be measured right after the next commit. Call it before a commit that
// frees many pages.
func (f *freeList) measureNext() {
	if !f.long {
		f.commits = measureFreeList
	}
}

// committed runs after each commit. If the commit wrote the free list and a measurement is due, it checks whether the
// list is too long.
func (f *freeList) committed(d *Disk) {
	if f.skipped || (!f.long && f.commits < measureFreeList) {
		return
	}

	f.commits = 0
	size, err := d.file.freeListSize(d.db)
	f.long = err == nil && size >= longFreeList
}

// freeListSize returns the size in bytes of the file's list of free pages, or 0 if the last commit did not write one.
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

// writeFreeList saves the list of free pages if the last commit skipped it. Errors are ignored, because a missing list
// only makes the next start slower.
func (d *Disk) writeFreeList() {
	if !d.free.skipped || d.fatal != nil || d.file.missing() != nil {
		return
	}

	if err := d.file.syncMeta(d.db); err != nil { // this may be the first commit of the process
		return
	}

	d.db.NoFreelistSync = false
	if tx, err := d.db.begin(true); err == nil {
		_ = d.db.commit(tx, (*bbolt.Tx).Commit)
	}
}
