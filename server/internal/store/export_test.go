package store

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
)

// Committing lets a test do the commits of a file. The function may call commit or not.
func (d *Disk) Committing(do func(commit func() error) error) {
	d.commit = func(tx *bbolt.Tx) error { return do(tx.Commit) }
}

// Syncs reports whether a commit waits for the disk.
func (d *Disk) Syncs() bool { return !d.db.NoSync && !d.db.NoGrowSync }

// PageSize returns the page size of the file.
func (d *Disk) PageSize() int { return d.db.Info().PageSize }

// LeaveOutFreeList makes the next commits leave out the list of free pages, as after a large scavenge.
func (d *Disk) LeaveOutFreeList() { d.free.long, d.free.commits = true, 0 }

// HasFreeList reports whether the file in a directory has a list of free pages.
func HasFreeList(t *testing.T, dir string) bool {
	t.Helper()
	file, err := os.ReadFile(filepath.Join(dir, DiskFile))
	require.NoError(t, err)
	return readPages(bytes.NewReader(file), int64(len(file))).freeList != noFreeList
}

// Measure returns a function with the size of the pages that the last commit has written.
func (d *Disk) Measure() (last func() int64) {
	size := int64(0)
	d.commit = func(tx *bbolt.Tx) error {
		err := tx.Commit()
		stats := tx.Stats()
		size = stats.GetPageAlloc()
		return err
	}
	return func() int64 { return size }
}

// Renaming lets a test do the rename of Compact. With open false, Compact closes the files first, as on Windows.
func (d *Disk) Renaming(open bool, do func(from, to string) error) {
	d.renamesOpen, d.rename = d.renamesOpen && open, do
}

// SyncedMeta reports whether the store has synced the last commit of the previous process.
func (d *Disk) SyncedMeta() bool { return d.file.metaSynced }
