package main

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/tests/internal/samples"
	"github.com/goeventstore/eventstore/tests/internal/samples/models"
)

func TestReadModelsInStreams(t *testing.T) {
	t.Parallel()
	samples.Each(t, root, "streammodels", func(t *testing.T, folder string, _ []samples.Checkpoint) {
		models.Resume(t, folder, func(*testing.T, string) func(*eventstore.Client) models.Model { return models.InStreams })
	})
}

func TestReadModelsInBolt(t *testing.T) {
	t.Parallel()
	samples.Each(t, root, "boltmodels", func(t *testing.T, folder string, _ []samples.Checkpoint) {
		models.Resume(t, folder, func(t *testing.T, sample string) func(*eventstore.Client) models.Model {
			dir := t.TempDir()
			require.NoError(t, samples.Unpack(filepath.Join(sample, boltFile+".gz"), dir))
			db, err := bbolt.Open(filepath.Join(dir, boltFile), 0o600, &bbolt.Options{NoSync: true})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, db.Close()) })
			model, err := boltModel(db)
			require.NoError(t, err)
			return func(*eventstore.Client) models.Model { return model }
		})
	})
}
