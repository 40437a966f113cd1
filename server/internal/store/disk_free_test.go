package store_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// TestCommitsStaySmallAfterALargeScavenge checks that a commit does not write the list of all free pages. The next
// store still finds the free pages, whether or not this one was closed.
func TestCommitsStaySmallAfterALargeScavenge(t *testing.T) {
	testenv.FullLaneOnly(t)
	dir := t.TempDir()
	d := openDisk(t, dir)
	l := &log{t: t, Store: d, end: 100}
	const size = 100_000
	events := int64(600) // the list is long if 32 MiB are free
	fill := func() {
		first := l.head("a", d.Tip().Commit).Last + 1
		for n := range events {
			r := store.Record{Stream: "a", Number: first + n, Commit: l.end, Prepare: l.end}
			if n < events-1 { // the next commit writes the page of the last event again
				r.Encoded = make([]byte, size)
			}
			require.NoError(t, l.Stage(l.end+10, r))
			if l.end += 10; n%100 == 99 {
				l.commit()
			}
		}
	}
	fill()
	l.scavenge(func(r *store.Record) bool { return r.Number < events-1 })
	written := d.Measure()
	for n := range int64(100) {
		l.stage("b", n)
		l.commit()
		require.Less(t, written(), int64(64<<10), "commit %d", n)
	}
	path := filepath.Join(dir, store.DiskFile)
	file, err := os.ReadFile(path)
	require.NoError(t, err)
	killed := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(killed, store.DiskFile), file, 0o600))
	require.False(t, store.HasFreeList(t, killed))
	want := everything(t, d, d.Tip().Commit, "a", "b")
	end := l.end
	require.NoError(t, d.Close())
	require.NoError(t, openDisk(t, killed).Close())
	require.True(t, store.HasFreeList(t, killed), "only the first start after the end of a process has to find the free pages")
	for _, dir := range []string{dir, killed} {
		d = openDisk(t, dir)
		l.Store, l.end = d, end
		require.Equal(t, want, everything(t, d, d.Tip().Commit, "a", "b"))
		fill()
		require.NoError(t, d.Close())
		info, err := os.Stat(filepath.Join(dir, store.DiskFile))
		require.NoError(t, err)
		require.Less(t, info.Size(), int64(len(file))*5/4, "the free pages are used")
	}
}

// TestCloseSyncsTheLastCommitBeforeItWritesTheFreeList closes a store whose only commit is the list of free pages.
func TestCloseSyncsTheLastCommitBeforeItWritesTheFreeList(t *testing.T) {
	dir, killed := t.TempDir(), t.TempDir()
	d := openDisk(t, dir)
	d.LeaveOutFreeList()
	require.NoError(t, write(d, "s"))
	file, err := os.ReadFile(filepath.Join(dir, store.DiskFile))
	require.NoError(t, err)
	require.NoError(t, d.Close())
	require.NoError(t, os.WriteFile(filepath.Join(killed, store.DiskFile), file, 0o600))
	require.False(t, store.HasFreeList(t, killed))

	d = openDisk(t, killed)
	require.NoError(t, d.Close())
	require.True(t, store.HasFreeList(t, killed))
	require.True(t, d.SyncedMeta())
}
