package boltstore_test

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
	"github.com/goeventstore/eventstore/listener/storetest"
)

// open opens a database that does not sync to the disk, which is faster.
func open(t *testing.T, path string) *bbolt.DB {
	t.Helper()
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}

func TestStore(t *testing.T) {
	db := open(t, filepath.Join(t.TempDir(), "test.db"))
	bucket := []byte("effects")
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
		_, err := tx.CreateBucket(bucket)
		return err
	}))
	storetest.RunTx(t, func(t *testing.T) listener.TxStore[*bbolt.Tx] {
		store, err := boltstore.New(db, "checkpoints")
		require.NoError(t, err)
		return store
	}, storetest.Effects[*bbolt.Tx]{
		Put: func(_ context.Context, tx *bbolt.Tx, key, value string) error {
			return tx.Bucket(bucket).Put([]byte(key), []byte(value))
		},
		Get: func(_ context.Context, tx *bbolt.Tx, key string) (string, error) {
			return string(tx.Bucket(bucket).Get([]byte(key))), nil
		},
	})
}

func TestTwoStoresOfABucketDoNotShareTheDefaultName(t *testing.T) {
	db := open(t, filepath.Join(t.TempDir(), "test.db"))
	client := eventstoretest.Run(t).Client(t)
	run := func(bucket string, onCaughtUp func()) error {
		store, err := boltstore.New(db, bucket)
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		l, err := listener.NewTx(client, listener.Config{Stream: "s", OnCaughtUp: func(context.Context) {
			onCaughtUp()
			cancel()
		}}, store, func(context.Context, *bbolt.Tx, eventstore.ResolvedEvent) error { return nil })
		require.NoError(t, err)
		return l.Run(ctx)
	}
	var sameBucket, otherBucket error
	require.NoError(t, run("a", func() { sameBucket, otherBucket = run("a", func() {}), run("b", func() {}) }))
	require.ErrorIs(t, sameBucket, eventstore.ErrArgument)
	require.NoError(t, otherBucket)
}

func TestStoresInTwoBuckets(t *testing.T) {
	db := open(t, filepath.Join(t.TempDir(), "test.db"))
	for i, bucket := range []string{"a", "b"} {
		store, err := boltstore.New(db, bucket)
		require.NoError(t, err)
		_, err = store.Load(t.Context(), "l")
		require.ErrorIs(t, err, listener.ErrNoCheckpoint)
		require.EqualError(t, err, `no checkpoint "l" in bucket "`+bucket+`"`)
		require.NoError(t, store.Save(t.Context(), "l", eventstore.After(int64(i))))
	}
	store, err := boltstore.New(db, "a")
	require.NoError(t, err)
	at, err := store.Load(t.Context(), "l")
	require.NoError(t, err)
	require.Equal(t, eventstore.After(0), at)
	require.NoError(t, db.View(func(tx *bbolt.Tx) error {
		require.Equal(t, "after 1", string(tx.Bucket([]byte("b")).Get([]byte("l"))))
		return nil
	}))
}

func TestRemoveFailsAfterItsContextHasEnded(t *testing.T) {
	store, err := boltstore.New(open(t, filepath.Join(t.TempDir(), "test.db")), "checkpoints")
	require.NoError(t, err)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, store.Remove(ended, "l"), context.Canceled)
}

func TestErrorNamesTheInvalidKey(t *testing.T) {
	db := open(t, filepath.Join(t.TempDir(), "test.db"))
	store, err := boltstore.New(db, "checkpoints")
	require.NoError(t, err)
	for _, content := range []string{"", "\x00\x00\x00", "after", "17"} {
		require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
			return tx.Bucket([]byte("checkpoints")).Put([]byte("a"), []byte(content))
		}))
		_, err := store.Load(t.Context(), "a")
		require.ErrorContains(t, err, `key "a" in bucket "checkpoints" is not a valid checkpoint`)
		require.NotErrorIs(t, err, listener.ErrNoCheckpoint)
		err = store.InTx(t.Context(), "a", func(*bbolt.Tx, eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			t.Error("called without a checkpoint")
			return eventstore.After(1), nil
		})
		require.ErrorContains(t, err, `key "a" in bucket "checkpoints" is not a valid checkpoint`)
	}
}

func TestInvalidBucketsAndNames(t *testing.T) {
	_, err := boltstore.New(nil, "checkpoints")
	require.ErrorIs(t, err, eventstore.ErrArgument)
	db := open(t, filepath.Join(t.TempDir(), "test.db"))
	_, err = boltstore.New(db, "")
	require.ErrorContains(t, err, `create bucket ""`)
	store, err := boltstore.New(db, "checkpoints")
	require.NoError(t, err)
	require.ErrorContains(t, store.Save(t.Context(), "", eventstore.After(1)), `key "" in bucket "checkpoints"`)
}

func TestADeletedBucketIsCreatedAgain(t *testing.T) {
	db := open(t, filepath.Join(t.TempDir(), "test.db"))
	store, err := boltstore.New(db, "checkpoints")
	require.NoError(t, err)
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error { return tx.DeleteBucket([]byte("checkpoints")) }))
	_, err = store.Load(t.Context(), "a")
	require.ErrorIs(t, err, listener.ErrNoCheckpoint)
	require.NoError(t, store.Remove(t.Context(), "a"))
	require.NoError(t, store.Save(t.Context(), "a", eventstore.After(1)))
	at, err := store.Load(t.Context(), "a")
	require.NoError(t, err)
	require.Equal(t, eventstore.After(1), at)
}
