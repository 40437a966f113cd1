// Package boltstore stores listener checkpoints in a bbolt database. If the handler writes to the same database,
// [listener.NewTx] commits its changes and the checkpoint in one transaction, so that each event takes effect exactly
// once.
//
//	db, err := bbolt.Open("balances.db", 0o600, nil)
//	store, err := boltstore.New(db, "checkpoints")
//	l, err := listener.NewTx(client, listener.Config{Name: "balances", Stream: "bank"}, store,
//		func(ctx context.Context, tx *bbolt.Tx, e eventstore.ResolvedEvent) error { ... })
//
// Close the database only after Run has returned. Because bbolt allows only one write transaction at a time, listeners
// that share a database take turns, and a handler deadlocks if it begins another transaction instead of using the one
// it is given.
package boltstore

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// Store is a [listener.TxStore] for *bbolt.Tx. Its bucket maps checkpoint names to checkpoints in text form, and holds
// the ID of each checkpoint (see [listener.CheckpointID]) under the key "$id:" followed by the name. Names that
// begin with "$id:" are therefore reserved, because such a key holds the ID of another checkpoint. The store does not
// reject them. A Store is safe for concurrent use.
type Store struct {
	location
	db     *bbolt.DB
	bucket []byte
}

// location identifies the database and bucket, so that we can detect two listeners that use the same checkpoint. It is
// an alias only so that the embedded field in Store stays unexported.
type location = checkpoints.Place

var (
	_ listener.TxStore[*bbolt.Tx] = (*Store)(nil)
	_ listener.Remover            = (*Store)(nil)
)

// idKey returns the key under which we store the named checkpoint's ID. A listener uses that ID to detect that the
// event store was restored from a backup. See [listener.CheckpointID].
func idKey(name string) []byte { return []byte("$id:" + name) }

// New returns a store that uses the named bucket of db, which must not hold anything else. The bucket is created if it
// does not exist, and recreated by the next save if it is deleted. With bbolt.Options.NoSync, a crash can lose
// checkpoints.
func New(db *bbolt.DB, bucket string) (*Store, error) {
	if db == nil {
		return nil, fmt.Errorf("boltstore: %w: the database is nil", eventstore.ErrArgument)
	}
	s := &Store{location: checkpoints.At([2]any{db, bucket}), db: db, bucket: []byte(bucket)}
	err := db.Update(func(tx *bbolt.Tx) error {
		_, err := tx.CreateBucketIfNotExists(s.bucket)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("boltstore: create bucket %q: %w", bucket, err)
	}
	return s, nil
}

// Load returns the named checkpoint, or [listener.ErrNoCheckpoint].
func (s *Store) Load(ctx context.Context, name string) (at eventstore.Checkpoint, err error) {
	settings.ReportTraits(ctx, settings.StoreTraits{Place: checkpoints.PlaceOf(s), Name: name})

	if err := ctx.Err(); err != nil {
		return at, err
	}
	err = s.db.View(func(tx *bbolt.Tx) error {
		at, err = s.read(tx, name)
		if err != nil {
			return err
		}
		listener.ReportCheckpointID(ctx, string(tx.Bucket(s.bucket).Get(idKey(name))))
		return nil
	})
	return at, err
}

// Save replaces the named checkpoint in a transaction of its own.
func (s *Store) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return s.db.Update(func(tx *bbolt.Tx) error {
		if err := s.write(tx, name, at); err != nil {
			return err
		}
		return s.writeID(ctx, tx, name)
	})
}

// Remove deletes the named checkpoint in a transaction of its own.
func (s *Store) Remove(ctx context.Context, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return s.db.Update(func(tx *bbolt.Tx) error {
		if bucket := tx.Bucket(s.bucket); bucket != nil {
			return errors.Join(bucket.Delete([]byte(name)), bucket.Delete(idKey(name)))
		}
		return nil
	})
}

// InTx implements [listener.TxStore]. It waits for any other write transaction to finish, even if ctx is done.
func (s *Store) InTx(
	ctx context.Context, name string, do func(tx *bbolt.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error),
) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return s.db.Update(func(tx *bbolt.Tx) error {
		if err := ctx.Err(); err != nil {
			return err // ctx was done before bbolt granted the write lock
		}

		at, err := s.read(tx, name)
		if err != nil && !errors.Is(err, listener.ErrNoCheckpoint) {
			return err
		}
		next, err := do(tx, at)
		if err != nil {
			return err
		}

		if err := s.write(tx, name, next); err != nil {
			return err
		}
		if next == at {
			return nil // the checkpoint is unchanged, so its stored ID is still right
		}
		return s.writeID(ctx, tx, name)
	})
}

func (s *Store) read(tx *bbolt.Tx, name string) (at eventstore.Checkpoint, err error) {
	var value []byte
	if bucket := tx.Bucket(s.bucket); bucket != nil {
		value = bucket.Get([]byte(name))
	}
	if value == nil {
		return at, fmt.Errorf("%w %q in bucket %q", listener.ErrNoCheckpoint, name, s.bucket)
	}
	if err := at.UnmarshalText(value); err != nil {
		return at, fmt.Errorf("key %q in bucket %q is not a valid checkpoint; "+
			"remove the key to start over, which gives the handler each event again: %w", name, s.bucket, err)
	}
	return at, nil
}

func (s *Store) write(tx *bbolt.Tx, name string, at eventstore.Checkpoint) error {
	bucket, err := tx.CreateBucketIfNotExists(s.bucket) // somebody may have deleted the bucket since New
	if err != nil {
		return err
	}
	if err := bucket.Put([]byte(name), []byte(at.String())); err != nil {
		return fmt.Errorf("key %q in bucket %q: %w", name, s.bucket, err)
	}
	return nil
}

// writeID stores the checkpoint ID that ctx carries, or deletes the stored ID if ctx has none. Call it after write,
// which makes sure that the bucket exists.
func (s *Store) writeID(ctx context.Context, tx *bbolt.Tx, name string) error {
	if id := listener.CheckpointID(ctx); id != "" {
		return tx.Bucket(s.bucket).Put(idKey(name), []byte(id))
	}
	return tx.Bucket(s.bucket).Delete(idKey(name))
}
