package store

import (
	"encoding/binary"

	"go.etcd.io/bbolt"
)

// By default, bbolt writes its whole list of free pages with each commit. Scavenging 1 GB of events makes that list
// 2 MB long until the file is compacted, and every append would rewrite it. So we put off writing a long list until
// the store is closed. After a crash, the next start rebuilds the list by reading every page header in the file.

// freeList decides whether a commit should skip writing bbolt's list of free pages, which is slow when the list is
// long. Only the writer uses it.
type freeList struct {
	long    bool // at the last size check, the free list was too long to write with every commit
	commits int  // the number of commits since the free list's size was last checked
	skipped bool // the last commit did not write the list
}

const (
	// longFreeList is the size in bytes at which the list of free pages becomes too long to write with every commit.
	longFreeList = 64 << 10
	// These say how many commits pass between checks of the free list's size, for a long and for a short list. The size
	// is read from the file, so even a long list has to be written for each check.
	tryLongFreeList, measureFreeList = 4096, 32
)

// opened initializes f from the size of the free list in a newly opened file. size is 0 if the file has no list.
func (f *freeList) opened(size int64) {
	f.skipped = size == 0
	f.long = f.skipped || size >= longFreeList
}

// skip reports whether the next commit should save time by not writing the list of free pages. Call it once per commit.
func (f *freeList) skip() bool {
	f.commits++
	f.skipped = f.long && f.commits < tryLongFreeList
	return f.skipped
}

// measureNext schedules a check of the free list's size right after the next commit. Call it before a commit that frees
// many pages. A list that is already known to be long needs no extra check.
func (f *freeList) measureNext() {
	if !f.long {
		f.commits = measureFreeList
	}
}

// committed runs after each commit, and periodically checks whether the list of free pages has become slow to write.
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
