package boltstorage_test

import (
	"context"
	"encoding/hex"
	"iter"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/boltstorage"
	"github.com/goeventstore/eventstore/eventsrc/storagetest"
)

// open opens a database that does not sync to the disk, which is faster.
func open(t *testing.T, path string) *bbolt.DB {
	t.Helper()
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
	require.NoError(t, err)
	return db
}

func storage(t *testing.T) *boltstorage.Storage {
	t.Helper()
	db := open(t, filepath.Join(t.TempDir(), "test.db"))
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	s, err := boltstorage.New(db, "bank")
	require.NoError(t, err)
	return s
}

func TestStorage(t *testing.T) {
	s := storage(t)
	storagetest.Run(t, func(*testing.T) eventsrc.Storage { return s })
	storagetest.RunSnapshots(t, func(*testing.T) eventsrc.SnapshotStorage { return s })
}

// reopened is a storage whose file is closed and opened again between two calls.
type reopened struct {
	path string

	mu      sync.RWMutex // held by the calls, and locked while the file is opened again
	db      *bbolt.DB
	storage *boltstorage.Storage
}

func newReopened(t *testing.T) *reopened {
	t.Helper()
	r := &reopened{path: filepath.Join(t.TempDir(), "test.db")}
	t.Cleanup(func() { require.NoError(t, r.db.Close()) })
	return r
}

func (r *reopened) reopen(t *testing.T) *reopened {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.db != nil {
		require.NoError(t, r.db.Close())
	}
	r.db = open(t, r.path)
	var err error
	r.storage, err = boltstorage.New(r.db, "bank")
	require.NoError(t, err)
	return r
}

func (r *reopened) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.storage.Append(ctx, stream, expected, events)
}

func (r *reopened) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.storage.ReadPage(ctx, stream, from, count)
}

func (r *reopened) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return eventsrc.Poll(ctx, r, stream, from, time.Millisecond)
}

func (r *reopened) TruncateBefore(ctx context.Context, stream string, number int64) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.storage.TruncateBefore(ctx, stream, number)
}

func (r *reopened) Rewrite(ctx context.Context, old eventstore.Event, next eventstore.EventData) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.storage.Rewrite(ctx, old, next)
}

func TestStorageAfterReopeningTheFile(t *testing.T) {
	r := newReopened(t)
	storagetest.Run(t, func(t *testing.T) eventsrc.Storage { return r.reopen(t) })
	storagetest.RunSnapshots(t, func(t *testing.T) eventsrc.SnapshotStorage { return r.reopen(t).storage })
}

// Two storages have the same bucket. Each gets the events of the other one.
func TestFollowingEventsOfAnotherStorage(t *testing.T) { synctest.Test(t, followAnotherStorage) }

func followAnotherStorage(t *testing.T) {
	db := open(t, filepath.Join(t.TempDir(), "test.db"))
	defer func() { require.NoError(t, db.Close()) }()
	one, err := boltstorage.New(db, "bank")
	require.NoError(t, err)
	other, err := boltstorage.New(db, "bank")
	require.NoError(t, err)
	_, err = one.Append(t.Context(), "account-7", eventstore.NoStream, []eventstore.EventData{{Type: "opened"}})
	require.NoError(t, err)
	for e, err := range one.Follow(t.Context(), "account-7", 0) {
		require.NoError(t, err)
		if e.Event.Number == 1 {
			break
		}
		_, err = other.Append(t.Context(), "account-7", 0, []eventstore.EventData{{Type: "closed"}})
		require.NoError(t, err)
	}
}

// Records that earlier releases have stored. They never change.
func TestStoredDataOfEarlierVersions(t *testing.T) {
	const (
		opened = "01" + "01" + "18f3f721a4e5ad15" + "11111111111111111111111111111111" + "06" + "6f70656e6564" + "0f" + "7b224f776e6572223a22416e6e227d" + "00"
		closed = "01" + "00" + "18f3f721a4e5ad16" + "22222222222222222222222222222222" + "06" + "636c6f736564" + "00" + "02" + "7b7d"
	)
	db := open(t, filepath.Join(t.TempDir(), "test.db"))
	defer func() { require.NoError(t, db.Close()) }()
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
		bank, err := tx.CreateBucket([]byte("bank"))
		require.NoError(t, err)
		b, err := bank.CreateBucket([]byte("account-7"))
		require.NoError(t, err)
		for number, record := range map[string]string{"\x04": opened, "\x05": closed} {
			value, err := hex.DecodeString(record)
			require.NoError(t, err)
			require.NoError(t, b.Put([]byte("\x00\x00\x00\x00\x00\x00\x00"+number), value))
		}
		return b.SetSequence(6) // the events 0 to 3 were deleted
	}))
	s, err := boltstorage.New(db, "bank")
	require.NoError(t, err)
	page, err := s.ReadPage(t.Context(), "account-7", 0, 10)
	require.NoError(t, err)
	created := time.Date(2026, 12, 23, 19, 0, 0, 123456789, time.UTC)
	require.Equal(t, eventstore.Page{Stream: "account-7", Next: eventstore.At(6), End: true, Last: 5, Events: []eventstore.ResolvedEvent{
		{Event: &eventstore.Event{
			Stream: "account-7", Number: 4, ID: uuid.MustParse("11111111-1111-1111-1111-111111111111"), Type: "opened", JSON: true,
			Data: []byte(`{"Owner":"Ann"}`), Metadata: []byte{}, Created: created,
		}},
		{Event: &eventstore.Event{
			Stream: "account-7", Number: 5, ID: uuid.MustParse("22222222-2222-2222-2222-222222222222"), Type: "closed",
			Data: []byte{}, Metadata: []byte(`{}`), Created: created.Add(1),
		}},
	}}, page)

	require.NoError(t, db.Update(func(tx *bbolt.Tx) error { // a new event has the same format
		return tx.Bucket([]byte("bank")).DeleteBucket([]byte("account-7"))
	}))
	e := page.Events[0].Event
	_, err = s.Append(t.Context(), "account-7", eventstore.NoStream, []eventstore.EventData{{ID: e.ID, Type: e.Type, JSON: true, Data: e.Data}})
	require.NoError(t, err)
	require.NoError(t, db.View(func(tx *bbolt.Tx) error {
		record := tx.Bucket([]byte("bank")).Bucket([]byte("account-7")).Get(make([]byte, 8))
		require.Equal(t, opened[:4], hex.EncodeToString(record[:2]))
		require.Equal(t, opened[20:], hex.EncodeToString(record[10:]), "all but the time")
		return nil
	}))
}

func TestDamagedRecords(t *testing.T) {
	db := open(t, filepath.Join(t.TempDir(), "test.db"))
	defer func() { require.NoError(t, db.Close()) }()
	s, err := boltstorage.New(db, "bank")
	require.NoError(t, err)
	_, err = s.Append(t.Context(), "a", eventstore.NoStream, []eventstore.EventData{{Type: "opened", Data: []byte("data")}})
	require.NoError(t, err)
	change := func(f func(record []byte) []byte) {
		require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
			b := tx.Bucket([]byte("bank")).Bucket([]byte("a"))
			return b.Put(make([]byte, 8), f(append([]byte{}, b.Get(make([]byte, 8))...)))
		}))
	}
	for range 39 { // 26 bytes, and three parts with 7, 5 and 1 byte
		change(func(record []byte) []byte { return record[:len(record)-1] })
		_, err = s.ReadPage(t.Context(), "a", 0, 1)
		require.ErrorContains(t, err, `decode event 0 of "a"`)
	}
	change(func([]byte) []byte { return append([]byte{2}, make([]byte, 50)...) })
	_, err = s.ReadPage(t.Context(), "a", 0, 1)
	require.ErrorContains(t, err, "written by a later release")
}

func TestMistakes(t *testing.T) {
	_, err := boltstorage.New(nil, "bank")
	require.ErrorIs(t, err, eventstore.ErrArgument)
	db := open(t, filepath.Join(t.TempDir(), "test.db"))
	_, err = boltstorage.New(db, "")
	require.ErrorContains(t, err, "create bucket")
	s, err := boltstorage.New(db, "bank")
	require.NoError(t, err)
	one := []eventstore.EventData{{Type: "opened"}}
	_, err = s.Append(t.Context(), "", eventstore.NoStream, one)
	require.Error(t, err, "a stream needs a name")
	_, err = s.Append(t.Context(), strings.Repeat("x", 100_000), eventstore.NoStream, one)
	require.NoError(t, err, "a long name")
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error { return tx.DeleteBucket([]byte("bank")) }))
	_, err = s.Append(t.Context(), "a", eventstore.Any, one)
	require.ErrorContains(t, err, `bucket "bank" does not exist`)
	require.NoError(t, db.Close())
	_, err = s.Append(t.Context(), "a", eventstore.Any, one)
	require.ErrorIs(t, err, bbolterrors.ErrDatabaseNotOpen)
	for _, err := range s.Follow(t.Context(), "a", 0) {
		require.ErrorIs(t, err, bbolterrors.ErrDatabaseNotOpen)
	}
}

// The file cannot grow, as on a full disk. bbolt does not say whether it has stored the events.
func TestAppendsWithoutSpace(t *testing.T) {
	db, err := bbolt.Open(filepath.Join(t.TempDir(), "test.db"), 0o600, &bbolt.Options{MaxSize: 1 << 20})
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	s, err := boltstorage.New(db, "bank")
	require.NoError(t, err)
	_, err = s.Append(t.Context(), "a", eventstore.NoStream, []eventstore.EventData{{Type: "large", Data: make([]byte, 2<<20)}})
	require.ErrorIs(t, err, bbolterrors.ErrMaxSizeReached)
	require.True(t, eventstore.MaybeApplied(err))
	_, err = s.Append(t.Context(), "a", eventstore.NoStream, []eventstore.EventData{{Type: "small"}})
	require.NoError(t, err)
}

func TestAReadOnlyFile(t *testing.T) {
	path, events := filepath.Join(t.TempDir(), "test.db"), []eventstore.EventData{{Type: "noted"}}
	db := open(t, path)
	s, err := boltstorage.New(db, "bank")
	require.NoError(t, err)
	_, err = s.Append(t.Context(), "a", eventstore.Any, events)
	require.NoError(t, err)
	require.NoError(t, db.Close())

	db, err = bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	_, err = boltstorage.New(db, "other")
	require.ErrorContains(t, err, "read-only")
	s, err = boltstorage.New(db, "bank")
	require.NoError(t, err)
	page, err := s.ReadPage(t.Context(), "a", 0, 10)
	require.NoError(t, err)
	require.Len(t, page.Events, 1)
	_, err = s.Append(t.Context(), "a", eventstore.Any, events)
	require.ErrorIs(t, err, bbolterrors.ErrDatabaseReadOnly)
	require.False(t, eventstore.MaybeApplied(err))
}

func TestAWriteWaitsOnlyUntilItsContextEnds(t *testing.T) {
	db, events := open(t, filepath.Join(t.TempDir(), "test.db")), []eventstore.EventData{{Type: "noted"}}
	defer func() { require.NoError(t, db.Close()) }()
	s, err := boltstorage.New(db, "bank")
	require.NoError(t, err)
	other, err := db.Begin(true)
	require.NoError(t, err)
	for range 2 {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
		_, err = s.Append(ctx, "a", eventstore.NoStream, events)
		cancel()
		require.ErrorIs(t, err, context.DeadlineExceeded)
	}
	require.NoError(t, other.Rollback())
	_, err = s.Append(t.Context(), "a", eventstore.NoStream, events)
	require.NoError(t, err, "the others have stored nothing")
}

func TestAnAppendWithoutEventsCreatesNoStream(t *testing.T) {
	s := storage(t)
	_, err := s.Append(t.Context(), "account-7", eventstore.NoStream, nil)
	require.NoError(t, err)
	for name, err := range s.Streams(t.Context(), "") {
		require.NoError(t, err)
		require.Fail(t, "a stream is listed", name)
	}
}
