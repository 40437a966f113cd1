package store_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// aheadRun writes a run of events ahead, and the same events to a store in memory when the run is finished.
type aheadRun struct {
	t      *testing.T
	disk   *store.Disk
	memory *store.Memory
	stream string
	all    []store.Record
	end    int64
}

func newAheadRun(t *testing.T, dir string) *aheadRun {
	t.Helper()
	return &aheadRun{t: t, disk: openDisk(t, dir), memory: store.NewMemory(100), stream: "large"}
}

// writeChunk writes the next n events. They have so many bytes that a chunk has several blocks.
func (a *aheadRun) writeChunk(n int) {
	a.t.Helper()
	if len(a.all) == 0 {
		a.end = a.disk.AheadFrom()
	}
	h, err := a.disk.Head(a.stream, store.Staged)
	require.NoError(a.t, err)
	first := len(a.all)
	for range n {
		number := h.Last + 1 + int64(len(a.all))
		a.all = append(a.all, store.Record{
			Stream: a.stream, Number: number, ID: id(a.stream, number), Type: "t", Commit: a.end, Prepare: a.end, Encoded: make([]byte, 3000),
		})
		a.end += 10
	}
	require.NoError(a.t, a.disk.WriteAhead(a.all[first:]))
}

func (a *aheadRun) finish() {
	a.t.Helper()
	require.NoError(a.t, a.disk.FinishAhead(a.end))
	require.NoError(a.t, a.memory.Stage(a.end, a.all...))
	require.NoError(a.t, a.memory.Commit())
	a.all = nil
}

// other writes an event of another stream to both stores.
func (a *aheadRun) other() {
	a.t.Helper()
	end := a.disk.Tip().End
	h, err := a.disk.Head("small", store.Staged)
	require.NoError(a.t, err)
	r := store.Record{Stream: "small", Number: h.Last + 1, Commit: end, Prepare: end}
	for _, s := range []store.Store{a.disk, a.memory} {
		require.NoError(a.t, s.Stage(end+10, r))
		require.NoError(a.t, s.Commit())
	}
}

// same checks that both stores have the same records.
func (a *aheadRun) same() {
	a.t.Helper()
	names := []string{"large", "small"}
	for _, at := range []int64{store.Staged, a.disk.Tip().Commit, a.disk.Tip().Commit - 1, 120} {
		require.Equal(a.t, everything(a.t, a.memory, at, names...), everything(a.t, a.disk, at, names...))
	}
}

// Events that are written ahead appear together, after the events that others have written meanwhile. The stream may
// have events already.
func TestEventsWrittenAheadAppearTogether(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a := newAheadRun(t, dir)
	for range 3 {
		a.other()
		for range 3 {
			a.writeChunk(10)
			a.same()
			a.other()
			a.same()
		}
		a.finish()
		a.same()
	}
	a.other()
	require.NoError(t, a.disk.Close())
	a.disk = openDisk(t, dir)
	a.same()
	require.NoError(t, a.disk.Close())
}

// The run does not end, because of an error or a crash. The file has nothing of it afterwards.
func TestEventsWrittenAheadCanBeDropped(t *testing.T) {
	t.Parallel()
	full := func(func() error) error { return errors.New("the disk is full") }
	works := func(commit func() error) error { return commit() }
	tests := map[string]func(a *aheadRun, dir string){
		"dropped": func(a *aheadRun, _ string) { a.disk.DropAhead() },
		"dropped later": func(a *aheadRun, _ string) {
			a.disk.Committing(full)
			require.ErrorContains(a.t, a.disk.WriteAhead(a.all[:1]), "out of order")
			require.ErrorContains(a.t, a.disk.FinishAhead(a.end), "the disk is full")
			a.disk.DropAhead()
			a.disk.Committing(works)
			require.NoError(a.t, a.disk.Rollback())
		},
		"crashed": func(a *aheadRun, dir string) {
			var b bytes.Buffer
			require.NoError(a.t, a.disk.Backup(func(int64) io.Writer { return &b }))
			require.NoError(a.t, a.disk.Close())
			require.NoError(a.t, os.WriteFile(filepath.Join(dir, store.DiskFile), b.Bytes(), 0o600))
			_, events, err := salvaged(a.t, b.Bytes())
			require.NoError(a.t, err)
			require.NotContains(a.t, events, "40@large")
			a.disk = openDisk(a.t, dir)
		},
	}
	for name, end := range tests {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			a := newAheadRun(t, dir)
			a.writeChunk(20)
			a.finish()
			a.writeChunk(20)
			a.other()
			a.writeChunk(testenv.ByLane(100, 13_000)) // in the full lane, more blocks than one step removes
			a.other()
			end(a, dir)
			a.all = nil
			a.other()
			a.same()
			a.writeChunk(30)
			a.other()
			a.same()
			a.finish()
			a.same()
			require.NoError(t, a.disk.Close())
			a.disk = openDisk(t, dir)
			a.same()
			require.NoError(t, a.disk.Close())
		})
	}
}
