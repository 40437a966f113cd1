package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

func TestCheckpointsInFiles(t *testing.T) {
	samples.Each(t, root, "files", func(t *testing.T, folder string, all []samples.Checkpoint) {
		packed, err := os.ReadFile(filepath.Join(folder, packedFiles))
		require.NoError(t, err)
		dir := t.TempDir()
		for line := range strings.Lines(string(packed)) {
			name, quoted, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
			content, err := strconv.Unquote(quoted)
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		}
		samples.Check(t, listener.FileStore(dir), all)
		samples.Move(t, listener.FileStore(dir), all)
		samples.CheckMoved(t, listener.FileStore(dir), all)
	})
}

func TestCheckpointsInBolt(t *testing.T) {
	samples.Each(t, root, "bolt", func(t *testing.T, folder string, all []samples.Checkpoint) {
		dir := t.TempDir()
		require.NoError(t, unpack(filepath.Join(folder, boltFile+".gz"), dir))
		for _, use := range []func(*testing.T, listener.Store, []samples.Checkpoint){samples.Check, samples.Move, samples.CheckMoved} {
			db, err := bbolt.Open(filepath.Join(dir, boltFile), 0o600, &bbolt.Options{Timeout: time.Second})
			require.NoError(t, err)
			store, err := boltstore.New(db, boltBucket)
			require.NoError(t, err)
			use(t, store, all)
			require.NoError(t, db.Close())
		}
	})
}

func TestCheckpointsWithIDs(t *testing.T) {
	samples.Each(t, root, "ids", func(t *testing.T, folder string, all []samples.Checkpoint) {
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, os.DirFS(folder)))
		samples.CheckID(t, listener.FileStore(dir), all)

		require.NoError(t, unpack(filepath.Join(folder, boltFile+".gz"), dir))
		require.NoError(t, withBolt(dir, func(s listener.Store) error { samples.CheckID(t, s, all); return nil }))

		record, err := os.ReadFile(filepath.Join(folder, recordFile))
		require.NoError(t, err)
		require.NoError(t, samples.WithServer(t.Context(), func(c *eventstore.Client) error {
			_, err := c.AppendOne(t.Context(), idsPrefix+samples.IDName, eventstore.NoStream, eventstore.EventData{Type: "checkpoint", Data: record})
			samples.CheckID(t, listener.StreamStore(c, idsPrefix), all)
			return err
		}))
	})
}
