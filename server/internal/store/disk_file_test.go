package store_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// TestNothingIsConfirmedInARemovedFile removes the file of an open store, and replaces it by another one.
func TestNothingIsConfirmedInARemovedFile(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows does not remove open files")
	}
	for name, lose := range map[string]func(path string) error{
		"removed":  os.Remove,
		"replaced": func(path string) error { return errorsOf(os.Remove(path), os.WriteFile(path, []byte("new"), 0o600)) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			d := openDisk(t, dir)
			require.True(t, d.IsNew())
			l := &log{t: t, Store: d, end: 100}
			l.stage("a", 0)
			l.commit()
			require.NoError(t, d.Missing())
			require.NoError(t, lose(filepath.Join(dir, store.DiskFile)))
			require.ErrorIs(t, d.Missing(), store.ErrRemoved)
			l.stage("a", 1)
			err := d.Commit()
			require.ErrorIs(t, err, store.ErrRemoved)
			require.ErrorContains(t, err, d.Path())
			require.ErrorIs(t, d.Rollback(), store.ErrRemoved, "nothing can be written any more")
			require.Equal(t, []string{"0@a"}, l.forward(0, d.Tip().Commit))
			require.NoError(t, d.Close())
		})
	}
}

// TestAnEmptiedFileBlocksNobody empties the file of an open store. bbolt then panics with its locks held.
func TestAnEmptiedFileBlocksNobody(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows does not shorten open files")
	}
	dir := t.TempDir()
	d := openDisk(t, dir)
	l := &log{t: t, Store: d, end: 100}
	l.stage("a", 0)
	l.commit()
	require.NoError(t, os.Truncate(filepath.Join(dir, store.DiskFile), 0))
	l.stage("a", 1)
	for range 2 {
		require.ErrorIs(t, d.Log(store.Position{}, store.Staged, func(*store.Record) bool { return true }), store.ErrRemoved)
		require.ErrorIs(t, d.Backup(func(int64) io.Writer { return io.Discard }), store.ErrRemoved)
		require.ErrorIs(t, d.Commit(), store.ErrRemoved)
	}
	require.NoError(t, d.Close())
	_, err := store.OpenDisk(dir, 100)
	require.ErrorContains(t, err, "it is empty", "the file is not locked")
}

// TestAFileThatIsEmptiedInUseBlocksNobody lets a reader break the store while a backup and a commit are under way. Both
// need the locks that bbolt keeps. The directory can then be opened with a copy of the file.
func TestAFileThatIsEmptiedInUseBlocksNobody(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows does not shorten open files")
	}
	dir := t.TempDir()
	path := filepath.Join(dir, store.DiskFile)
	d := openDisk(t, dir)
	l := &log{t: t, Store: d, end: 100}
	l.stage("a", 0)
	l.stage("a", 1)
	l.commit()
	file, err := os.ReadFile(path)
	require.NoError(t, err)
	found, err := d.Scavenge(func(r *store.Record) (bool, error) { return r.Number == 0, nil })
	require.NoError(t, err)

	w := &slowWriter{started: make(chan struct{}), release: make(chan struct{})}
	backedUp, committed := make(chan error, 1), make(chan error, 1)
	go func() { backedUp <- d.Backup(func(int64) io.Writer { return w }) }()
	<-w.started
	committing := make(chan struct{})
	d.Committing(func(func() error) error {
		close(committing)
		<-t.Context().Done() // like a commit that waits for a lock of bbolt
		return os.ErrClosed
	})
	l.stage("a", 2)
	go func() { committed <- d.Commit() }()
	<-committing

	require.NoError(t, os.Truncate(path, 0))
	var readers sync.WaitGroup
	for range 8 {
		readers.Go(func() {
			assert.ErrorIs(t, d.Log(store.Position{}, d.Tip().Commit, func(*store.Record) bool { return true }), store.ErrRemoved)
		})
	}
	readers.Wait()
	require.ErrorContains(t, <-committed, "may or may not be stored")
	close(w.release)
	require.Error(t, <-backedUp)
	_, err = found.Apply()
	require.ErrorIs(t, err, store.ErrRemoved)
	_, err = d.Scavenge(func(*store.Record) (bool, error) { return false, nil })
	require.ErrorIs(t, err, store.ErrRemoved)
	require.NoError(t, d.Close())

	require.NoError(t, os.WriteFile(path, file, 0o600)) // the same file, which the broken store has locked
	l.Store = openDisk(t, dir)
	require.Equal(t, []string{"0@a", "1@a"}, l.forward(0, l.Tip().Commit))
	require.NoError(t, l.Close())
}

// errorsOf returns the first error.
func errorsOf(all ...error) error {
	for _, err := range all {
		if err != nil {
			return err
		}
	}
	return nil
}

// TestAFileIsFoundAfterAChangeOfDirectory opens a relative path. The process then works in another directory.
func TestAFileIsFoundAfterAChangeOfDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	d := openDisk(t, "db")
	t.Chdir(t.TempDir())
	require.NoError(t, d.Missing())
	l := &log{t: t, Store: d, end: 100}
	l.stage("a", 0)
	l.commit()
	require.NoError(t, d.Close())
}

// TestTheLastCommitIsConfirmedBeforeTheNext checks that a store writes the newest meta page again before its first
// commit. The system may have shown it a page that was never written to the disk.
func TestTheLastCommitIsConfirmedBeforeTheNext(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, openDisk(t, dir).Close())
	path, past := filepath.Join(dir, store.DiskFile), time.Now().Add(-time.Hour).Truncate(time.Second)
	d := openDisk(t, dir)
	l := &log{t: t, Store: d, end: 100}
	before, err := os.ReadFile(path)
	require.NoError(t, err)
	written := func() bool { // since the last call
		info, err := os.Stat(path)
		require.NoError(t, err)
		require.NoError(t, os.Chtimes(path, past, past))
		return !info.ModTime().Equal(past)
	}
	written()
	var wasWritten []bool
	d.Committing(func(commit func() error) error {
		wasWritten = append(wasWritten, written())
		now, err := os.ReadFile(path)
		require.NoError(t, err)
		if len(wasWritten) == 1 {
			require.Equal(t, before, now, "it only writes what the file has")
		}
		defer written()
		return commit()
	})
	l.stage("a", 0)
	l.commit()
	l.stage("a", 1)
	l.commit()
	require.Equal(t, []bool{true, false}, wasWritten)
	require.NoError(t, d.Close())
}

// slowWriter takes the first bytes, and the others when it is released.
type slowWriter struct {
	bytes.Buffer
	started, release chan struct{}
}

func (w *slowWriter) Write(b []byte) (int, error) {
	if w.Len() == 0 {
		close(w.started)
		<-w.release
	}
	return w.Buffer.Write(b)
}

// TestASlowBackupDelaysNobody writes so much during a backup that the file has to grow many times. The copy has the
// state of its begin.
func TestASlowBackupDelaysNobody(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("on Windows, a write waits for the backup when the file has to grow")
	}
	d := openDisk(t, t.TempDir())
	l := &log{t: t, Store: d, end: 100}
	l.fill("a", 0, 500)
	want := everything(t, d, d.Tip().Commit, "a", "b")
	w := &slowWriter{started: make(chan struct{}), release: make(chan struct{})}
	size, done := int64(0), make(chan error, 1)
	go func() {
		done <- d.Backup(func(n int64) io.Writer { size = n; return w })
	}()
	<-w.started
	wrote := make(chan struct{})
	go func() {
		defer close(wrote)
		l.fill("b", 0, testenv.ByLane[int64](4000, 20_000))
	}()
	select {
	case <-wrote:
	case <-time.After(time.Minute):
		t.Error("a write waits for the backup")
	}
	close(w.release)
	require.NoError(t, <-done)
	<-wrote
	require.EqualValues(t, size, w.Len())
	require.NoError(t, d.Close())

	restored := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(restored, store.DiskFile), w.Bytes(), 0o600))
	d = openDisk(t, restored)
	require.Equal(t, want, everything(t, d, d.Tip().Commit, "a", "b"))
	l = &log{t: t, Store: d, end: d.Tip().End}
	l.fill("b", 0, 100)
	require.NoError(t, d.Close())
}
