package store_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// compactRun is a store from which a scavenge has removed most events, among them removedText.
type compactRun struct {
	*log
	disk      *store.Disk
	dir, path string
	want      []string
}

const (
	removedText = "0@removed"
	nextFile    = store.DiskFile + ".scavenging"
)

func newCompactRun(t *testing.T) *compactRun {
	t.Helper()
	r := &compactRun{dir: t.TempDir()}
	r.path, r.disk = filepath.Join(r.dir, store.DiskFile), openDisk(t, r.dir)
	t.Cleanup(func() { require.NoError(t, r.disk.Close()) })
	r.log = &log{t: t, Store: r.disk, end: 100}
	r.fill("a", 0, 200)
	r.stage("removed", 0)
	r.stage("removed", 1)
	r.fill("a", 200, 200)
	r.scavenge(func(e *store.Record) bool { return e.Number == 0 || e.Stream == "a" && e.Number < 395 })
	r.want = r.all(r.disk)
	return r
}

func (r *compactRun) all(d *store.Disk) []string {
	return everything(r.t, d, d.Tip().Commit, "a", "removed", "new")
}

func (r *compactRun) file() []byte {
	r.t.Helper()
	file, err := os.ReadFile(r.path)
	require.NoError(r.t, err)
	return file
}

// requireUsable checks that nothing was lost or left behind, and that new events are there after a restart.
func (r *compactRun) requireUsable() {
	r.t.Helper()
	require.Equal(r.t, r.want, r.all(r.disk))
	require.NoError(r.t, r.disk.Missing())
	require.NoFileExists(r.t, filepath.Join(r.dir, nextFile))
	r.fill("new", 0, 2)
	r.fill("a", 400, 2)
	want := r.all(r.disk)
	require.NoError(r.t, r.disk.Close())
	r.disk = openDisk(r.t, r.dir)
	require.Equal(r.t, want, r.all(r.disk))
}

// opened returns what a store has whose directory has these files.
func (r *compactRun) opened(files map[string][]byte) []string {
	r.t.Helper()
	dir := r.t.TempDir()
	for name, data := range files {
		require.NoError(r.t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	d := openDisk(r.t, dir)
	defer func() { require.NoError(r.t, d.Close()) }()
	require.NoFileExists(r.t, filepath.Join(dir, nextFile))
	return r.all(d)
}

// eachRename runs a test for systems that can rename open files, and for those that cannot.
func eachRename(t *testing.T, test func(t *testing.T, r *compactRun, open bool)) {
	t.Helper()
	for name, open := range map[string]bool{"open": true, "closed": false} {
		t.Run(name, func(t *testing.T) {
			if open {
				needToMoveOpenFiles(t)
			}
			r := newCompactRun(t)
			r.disk.Renaming(open, os.Rename)
			test(t, r, open)
		})
	}
}

func needToMoveOpenFiles(t *testing.T) {
	t.Helper()
	if runtime.GOOS == "windows" {
		t.Skip("Windows cannot rename or remove an open file")
	}
}

func TestCompactRemovesTheBytesAndReclaimsTheSpace(t *testing.T) {
	t.Parallel()
	eachRename(t, func(t *testing.T, r *compactRun, _ bool) {
		t.Helper()
		before := r.file()
		require.True(t, bytes.Contains(before, []byte(removedText)))
		require.NoError(t, os.WriteFile(filepath.Join(r.dir, nextFile), before, 0o600), "a leftover is not used")
		require.NoError(t, r.disk.Compact(nil))
		require.False(t, bytes.Contains(r.file(), []byte(removedText)))
		require.Less(t, len(r.file()), len(before))
		r.requireUsable()
	})
}

// A kill leaves the old file and any part of the new one, or only the new one.
func TestAKillDuringCompactLosesNothing(t *testing.T) {
	t.Parallel()
	r := newCompactRun(t)
	r.disk.Renaming(true, func(from, to string) error {
		next, err := os.ReadFile(from)
		require.NoError(t, err)
		for _, n := range []int{0, 5000, len(next)} {
			require.Equal(t, r.want, r.opened(map[string][]byte{store.DiskFile: r.file(), nextFile: next[:n]}))
		}
		require.Equal(t, r.want, r.opened(map[string][]byte{store.DiskFile: next}))
		return os.Rename(from, to)
	})
	require.NoError(t, r.disk.Compact(nil))
}

func TestACompactThatFailsChangesNothing(t *testing.T) {
	t.Parallel()
	eachRename(t, func(t *testing.T, r *compactRun, open bool) {
		t.Helper()
		stop := make(chan struct{})
		close(stop)
		require.ErrorContains(t, r.disk.Compact(stop), "the server is shutting down")
		r.disk.Renaming(open, func(string, string) error { return os.ErrPermission })
		require.ErrorIs(t, r.disk.Compact(nil), os.ErrPermission)
		r.requireUsable()
	})
}

func TestCompactDuringABackup(t *testing.T) {
	t.Parallel()
	eachRename(t, func(t *testing.T, r *compactRun, open bool) {
		t.Helper()
		var backup bytes.Buffer
		require.NoError(t, r.disk.Backup(func(int64) io.Writer {
			if err := r.disk.Compact(nil); open {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, "a backup is in progress")
			}
			return &backup
		}))
		require.Equal(t, r.want, r.opened(map[string][]byte{store.DiskFile: backup.Bytes()}))
		require.NoError(t, r.disk.Compact(nil))
		r.requireUsable()
	})
}

func TestReadersRunBesideCompact(t *testing.T) {
	t.Parallel()
	eachRename(t, func(t *testing.T, r *compactRun, _ bool) {
		t.Helper()
		done := make(chan struct{})
		var reader sync.WaitGroup
		defer reader.Wait()
		defer close(done)
		reader.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				n := 0
				err := r.disk.Log(store.Position{}, r.disk.Tip().Commit, func(*store.Record) bool { n++; return true })
				if missing := r.disk.Missing(); n != 6 || err != nil || missing != nil {
					t.Errorf("read %d records: %v, %v", n, err, missing)
					return
				}
			}
		})
		for range testenv.ByLane(2, 50) {
			require.NoError(t, r.disk.Compact(nil))
		}
	})
}

// Others wait for the lock of the old file, and get it when Compact closes that file.
func TestCompactLetsNoSecondServerIn(t *testing.T) {
	t.Parallel()
	needToMoveOpenFiles(t)
	synctest.Test(t, func(t *testing.T) {
		r := newCompactRun(t)
		open := func() {
			if d, err := store.OpenDisk(r.dir, 100); err == nil {
				t.Error("the folder is open twice", d.Close())
			} else if !strings.Contains(err.Error(), "is already in use") {
				t.Error(err)
			}
		}
		var second sync.WaitGroup
		second.Go(open)
		synctest.Wait()
		require.NoError(t, r.disk.Compact(nil))
		second.Wait()
		open()
		r.requireUsable()
	})
}

func TestCompactLeavesAReplacedFileAlone(t *testing.T) {
	t.Parallel()
	needToMoveOpenFiles(t)
	r := newCompactRun(t)
	require.NoError(t, os.Remove(r.path))
	require.ErrorIs(t, r.disk.Compact(nil), store.ErrRemoved)
	require.NoError(t, os.WriteFile(r.path, []byte("another"), 0o600))
	require.ErrorIs(t, r.disk.Compact(nil), store.ErrRemoved)
	require.Equal(t, "another", string(r.file()))
}

func TestCompactKeepsTheModeAndALink(t *testing.T) {
	t.Parallel()
	needToMoveOpenFiles(t)
	r := newCompactRun(t)
	target := filepath.Join(t.TempDir(), "log")
	require.NoError(t, os.Rename(r.path, target))
	require.NoError(t, os.Symlink(target, r.path))
	require.NoError(t, os.Chmod(target, 0o640))
	require.NoError(t, r.disk.Compact(nil))
	info, err := os.Stat(target)
	require.NoError(t, err)
	require.EqualValues(t, 0o640, info.Mode())
	require.False(t, bytes.Contains(r.file(), []byte(removedText)))
	require.NoError(t, r.disk.Missing())
	require.NoError(t, os.Remove(target))
	require.ErrorIs(t, r.disk.Missing(), store.ErrRemoved, "the link still leads to the log")
}

// The events of the append need more than one transaction of the copy.
func TestCompactDuringALargeAppend(t *testing.T) {
	t.Parallel()
	a := newAheadRun(t, t.TempDir())
	a.other()
	a.writeChunk(1500)
	require.NoError(t, a.disk.Compact(nil))
	a.other()
	a.writeChunk(3)
	a.finish()
	at := a.disk.Tip().Commit
	require.Equal(t, everything(t, a.memory, at, a.stream), everything(t, a.disk, at, a.stream))
	require.NoError(t, a.disk.Close())
}
