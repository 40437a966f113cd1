package store_test

import (
	"bytes"
	"fmt"
	"math"
	"math/bits"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// readResult is the result of one method.
type readResult struct {
	what    string
	records []string
	err     error
}

// readAll calls all reading methods of a store for a position.
func readAll(s store.Store, names []string, at int64) (all []readResult) {
	add := func(what string, read func(take func(*store.Record) bool) error) {
		l := readResult{what: what}
		l.err = read(func(r *store.Record) bool { l.records = append(l.records, describe(r)); return true })
		all = append(all, l)
	}
	for _, name := range names {
		h, err := s.Head(name, at)
		l := readResult{"the head of " + name, []string{fmt.Sprintf("%+v", h)}, err}
		if err != nil {
			l.records = nil
		}
		all = append(all, l)
		add(name, func(take func(*store.Record) bool) error { return s.Events(name, 0, store.DeletedNumber, at, take) })
		add(name+" backward", func(take func(*store.Record) bool) error {
			return s.EventsBackward(name, 0, store.DeletedNumber, at, take)
		})
	}
	add("the log", func(take func(*store.Record) bool) error { return s.Log(store.Position{}, at, take) })
	add("the log backward", func(take func(*store.Record) bool) error {
		return s.LogBackward(store.Position{Commit: math.MaxInt64}, at, take)
	})
	return all
}

// image is a file with many commits, events that are larger than a page, the result of a scavenge, and free pages. It
// also has what the store returned for its last commit and for the one before.
type image struct {
	file     []byte
	pageSize int
	names    []string
	results  map[store.Tip][]readResult
}

// imageKind says how a file was made.
type imageKind int

const (
	closedImage imageKind = iota
	killedImage           // without a list of free pages, as when a server is killed after a large scavenge
	fullImage             // without a scavenge
)

func newImage(t *testing.T, kind imageKind) image {
	t.Helper()
	killed := kind == killedImage
	dir := t.TempDir()
	d := openDisk(t, dir)
	l := &log{t: t, Store: d, end: 100}
	m := image{results: make(map[store.Tip][]readResult)}
	for i := range 12 {
		m.names = append(m.names, fmt.Sprint("s", i))
	}
	for n := range int64(8) {
		for i, name := range m.names {
			position := l.end
			l.end += 10
			require.NoError(t, l.Stage(l.end, store.Record{
				Stream: name, Number: n, ID: id(name, n), Type: "t", Commit: position, Prepare: position,
				Encoded: slices.Repeat([]byte{byte(i + 1)}, 1+i*int(n)*120),
			}))
		}
		l.commit()
	}
	if kind != fullImage {
		l.scavenge(func(r *store.Record) bool { return r.Stream < "s2" && r.Number < 5 })
	}
	m.results[d.Tip()] = readAll(d, m.names, d.Tip().Commit)
	if killed {
		d.LeaveOutFreeList()
	}
	l.stage("s1", 8)
	l.commit()
	m.results[d.Tip()] = readAll(d, m.names, d.Tip().Commit)
	m.pageSize = d.PageSize()
	if !killed {
		require.NoError(t, d.Close())
	}
	var err error
	m.file, err = os.ReadFile(filepath.Join(dir, store.DiskFile))
	require.NoError(t, err)
	if killed {
		require.NoError(t, d.Close())
	}
	return m
}

// pages returns the numbers of the pages to damage, and those of the others. The full lane damages all pages. The fast
// lane damages both meta pages and the first page of each other kind.
func (m *image) pages(t *testing.T) (chosen, spare []int) {
	t.Helper()
	path := filepath.Join(t.TempDir(), store.DiskFile)
	require.NoError(t, os.WriteFile(path, m.file, 0o600))
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, PreLoadFreelist: true})
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	tx, err := db.Begin(false)
	require.NoError(t, err)
	defer func() { require.NoError(t, tx.Rollback()) }()
	seen, overflow := make(map[string]bool), 0
	for page := range len(m.file) / m.pageSize {
		info, err := tx.Page(page)
		require.NoError(t, err)
		var kind string
		switch {
		case info == nil:
			kind = "after the end"
		case overflow > 0:
			kind = "overflow"
			overflow--
		case info.Type == "free":
			kind = info.Type
		default: // the leaves of small buckets have many keys, and those of the log have few
			kind, overflow = fmt.Sprint(info.Type, info.OverflowCount > 0, bits.Len(uint(info.Count))), info.OverflowCount
		}
		if page < 2 || testenv.ByLane(!seen[kind], true) {
			chosen = append(chosen, page)
		} else {
			spare = append(spare, page)
		}
		seen[kind] = true
	}
	return chosen, spare
}

// TestDamagedFilesAreNeverReadHalf fills each page of a file with zeros, and cuts the file before each page. Then the
// file is refused, or it has the content of its last commit or the one before, except reads that return an error. No
// record is left out silently, nothing panics, and writes cause no more damage. The fast lane damages one page of each
// kind.
func TestDamagedFilesAreNeverReadHalf(t *testing.T) {
	t.Parallel()
	t.Run("closed", func(t *testing.T) { damageEachPage(t, newImage(t, closedImage)) })
	t.Run("killed", func(t *testing.T) { damageEachPage(t, newImage(t, killedImage)) })
}

func damageEachPage(t *testing.T, m image) {
	t.Helper()
	t.Parallel()
	pages, spare := m.pages(t)
	require.Greater(t, (len(pages)+len(spare))*m.pageSize, 200<<10) // a page has 4 KiB, or 16 on Apple silicon
	outcomes := make(map[string]int)
	for i, page := range slices.Concat(pages, spare) {
		// bbolt does not always put the same data on the same page, so an outcome may need spare pages.
		if i >= len(pages) && outcomes["zeroed: whole"] > 0 && outcomes["zeroed: errors"] > 0 && outcomes["zeroed: refused"] > 0 {
			break
		}
		zeroed := slices.Clone(m.file)
		clear(zeroed[page*m.pageSize : (page+1)*m.pageSize])
		outcomes["zeroed: "+m.open(t, zeroed)]++
		outcomes["cut: "+m.open(t, m.file[:page*m.pageSize])]++
		require.False(t, t.Failed(), "page %d", page)
	}
	t.Logf("pages of %d bytes: %v", m.pageSize, outcomes)
	require.Positive(t, outcomes["zeroed: whole"], "pages that are free")
	require.Positive(t, outcomes["zeroed: errors"])
	require.Positive(t, outcomes["zeroed: refused"])
	require.Positive(t, outcomes["cut: refused"])
	require.Zero(t, outcomes["cut: errors"])
}

// open opens a damaged image and returns what happened.
func (m *image) open(t *testing.T, file []byte) string {
	t.Helper()
	dir := t.TempDir()
	path := filepath.Join(dir, store.DiskFile)
	require.NoError(t, os.WriteFile(path, file, 0o600))
	d, err := store.OpenDisk(dir, 100)
	if err != nil {
		require.ErrorIs(t, err, store.ErrDamaged)
		require.ErrorContains(t, err, dir)
		left, err := os.ReadFile(path)
		require.NoError(t, err)
		require.True(t, bytes.Equal(file, left), "a refused file is left as it was")
		require.NoError(t, os.Remove(path), "a backup can take its place")
		return "refused"
	}
	defer func() { require.NoError(t, d.Close()) }()
	tip := d.Tip()
	outcome := m.compare(t, d, tip)
	for _, name := range []string{"s5", "s0", "new"} {
		if err := write(d, name); err != nil {
			require.ErrorIs(t, err, store.ErrDamaged)
			require.NoError(t, d.Rollback())
		}
	}
	require.Equal(t, outcome, m.compare(t, d, tip), "behind a write")
	return outcome
}

// write adds an event to a stream.
func write(d *store.Disk, name string) error {
	h, err := d.Head(name, store.Staged)
	if err != nil {
		return err
	}
	end := d.Tip().End
	if err := d.Stage(end+10, store.Record{Stream: name, Number: h.Last + 1, Commit: end, Prepare: end}); err != nil {
		return err
	}
	return d.Commit()
}

// compare compares a damaged image with the original.
func (m *image) compare(t *testing.T, d *store.Disk, tip store.Tip) string {
	t.Helper()
	want := m.results[tip]
	require.NotNil(t, want, "of another moment: %v", tip)
	outcome := "whole"
	for i, got := range readAll(d, m.names, tip.Commit) {
		if got.err == nil {
			require.Equal(t, want[i], got)
			continue
		}
		outcome = "errors"
		require.ErrorIs(t, got.err, store.ErrDamaged)
		if len(got.records) > 0 { // the records before the error have to be right
			require.LessOrEqual(t, len(got.records), len(want[i].records))
			require.Equal(t, want[i].records[:len(got.records)], got.records)
		}
	}
	return outcome
}
