package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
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
		require.NoError(t, samples.Unpack(filepath.Join(folder, boltFile+".gz"), dir))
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

		require.NoError(t, samples.Unpack(filepath.Join(folder, boltFile+".gz"), dir))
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

// No key of a record of StreamStore is renamed or removed. No listener writes all keys at once, so the samples are followed by
// a text that has them all, and that never changes.
func TestTheDescriptionOfAListener(t *testing.T) {
	requireSameKeys := func(t *testing.T, stored string) {
		t.Helper()
		var record checkpoints.Record
		require.NoError(t, json.Unmarshal([]byte(stored), &record))
		again, err := json.Marshal(record)
		require.NoError(t, err)
		require.JSONEq(t, stored, string(again))
	}
	samples.Each(t, root, "ids", func(t *testing.T, folder string, _ []samples.Checkpoint) {
		requireSameKeys(t, read(t, filepath.Join(folder, recordFile)))
	})
	requireSameKeys(t, `{"listener":{"name":"n","stream":"$all","from":"end","picks":true,"storePrefix":"checkpoint-",
		"filter":{"byType":true,"regexp":"^a","prefixes":["a"],"category":"a","categories":["a","b"]},"state":"paused","problem":"the handler fails",
		"handled":"after C:5/P:5","furthest":"after C:7/P:7","advancedAt":"2026-01-02T03:04:05Z"}}`)
	requireSameKeys(t, `{"listener":{"name":"lots_v2_m5d2w7hc","stream":"$all","build":{"model":"lots","lineage":"lots_v1_k3x7q2ab",
		"startedAt":"2026-01-02T03:04:05Z","caughtUpAt":"2026-01-02T03:09:05Z"}}}`)
	requireSameKeys(t, `{"listener":{"name":"shop/to-mail","stream":"$all","leader":"shop"}}`)
	requireSameKeys(t, `{"listener":{"name":"shop","stream":"$all","onlyLeads":true}}`)
	requireSameKeys(t, read(t, filepath.Join(root, "813cd9ca", "report", recordFile)))
	require.Equal(t, []string{"listener_report-", "exited", "waiting"}, []string{checkpoints.ReportPrefix, checkpoints.Exited, checkpoints.Waiting})
}
