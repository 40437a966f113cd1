package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

// The names of what the samples have.
const (
	packedFiles = "files.txt"
	boltFile    = "checkpoints.db"
	boltBucket  = "checkpoints"
)

// writeFiles writes one file that has all files of the store, because their names are too long for the repository on
// some systems. A line has the name of a file and its content in quotes, with a tab between them.
func writeFiles(ctx context.Context, folder string, all []samples.Checkpoint) error {
	dir, err := os.MkdirTemp("", "checkpoints")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if err := samples.Save(ctx, listener.FileStore(dir), all); err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var text strings.Builder
	for _, e := range entries {
		content, err := os.ReadFile(filepath.Join(dir, e.Name())) // #nosec G304 -- it was made above
		if err != nil {
			return err
		}
		_, _ = fmt.Fprintf(&text, "%s\t%q\n", e.Name(), content)
	}
	return os.WriteFile(filepath.Join(folder, packedFiles), []byte(text.String()), 0o600)
}

func writeBolt(ctx context.Context, folder string, all []samples.Checkpoint) error {
	if err := withBolt(folder, func(s listener.Store) error { return samples.Save(ctx, s, all) }); err != nil {
		return err
	}
	return samples.Pack(filepath.Join(folder, boltFile))
}

func withBolt(folder string, use func(listener.Store) error) error {
	db, err := bbolt.Open(filepath.Join(folder, boltFile), 0o600, nil)
	if err != nil {
		return err
	}
	store, err := boltstore.New(db, boltBucket)
	if err == nil {
		err = use(store)
	}
	return errors.Join(err, db.Close())
}
