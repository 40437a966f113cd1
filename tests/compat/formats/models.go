package main

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/boltstore"
	"github.com/goeventstore/eventstore/tests/internal/samples"
	"github.com/goeventstore/eventstore/tests/internal/samples/models"
)

// appliedBucket has the list of a read model, under ascending keys.
var appliedBucket = []byte("applied")

// writeStreamModels writes read models that have everything in the log.
func writeStreamModels(ctx context.Context, folder string, _ []samples.Checkpoint) error {
	return models.Write(ctx, folder, func(context.Context) (models.Database, error) {
		return models.Database{
			Model: models.InStreams,
			Dump:  func(context.Context, string) error { return nil },
			Close: func() error { return nil },
		}, nil
	})
}

func writeBoltModels(ctx context.Context, folder string, _ []samples.Checkpoint) error {
	file := filepath.Join(folder, boltFile)
	return models.Write(ctx, folder, func(context.Context) (models.Database, error) {
		db, err := bbolt.Open(file, 0o600, nil)
		if err != nil {
			return models.Database{}, err
		}
		model, err := boltModel(db)
		if err != nil {
			return models.Database{}, errors.Join(err, db.Close())
		}
		return models.Database{
			Model: func(*eventstore.Client) models.Model { return model },
			Dump: func(_ context.Context, dir string) error {
				copied := filepath.Join(dir, boltFile)
				return errors.Join(db.View(func(tx *bbolt.Tx) error { return tx.CopyFile(copied, 0o600) }), samples.Pack(copied))
			},
			Close: func() error { return errors.Join(db.Close(), os.Remove(file)) },
		}, nil
	})
}

func boltModel(db *bbolt.DB) (models.Model, error) {
	store, err := boltstore.New(db, boltBucket)
	if err != nil {
		return nil, err
	}
	return models.Tx[*bbolt.Tx]{
		Store: store,
		Add: func(_ context.Context, tx *bbolt.Tx, event string) error {
			list, err := tx.CreateBucketIfNotExists(appliedBucket)
			if err != nil {
				return err
			}
			n, err := list.NextSequence()
			if err != nil {
				return err
			}
			return list.Put(binary.BigEndian.AppendUint64(nil, n), []byte(event))
		},
		Clear: func(_ context.Context, tx *bbolt.Tx) error { return tx.DeleteBucket(appliedBucket) },
		List: func(context.Context) (events []string, err error) {
			err = db.View(func(tx *bbolt.Tx) error {
				list := tx.Bucket(appliedBucket)
				if list == nil {
					return nil
				}
				return list.ForEach(func(_, event []byte) error {
					events = append(events, string(event))
					return nil
				})
			})
			return events, err
		},
	}, nil
}
