package store_test

import (
	"bytes"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// TestADamagedIndexLosesNoEventsSilently alters each entry of the index of streams, except the last one of each stream.
// Then a read of the stream returns an error, and never fewer events. The fast lane alters the first entries only.
func TestADamagedIndexLosesNoEventsSilently(t *testing.T) {
	t.Parallel()
	m := newImage(t, fullImage)
	path := filepath.Join(t.TempDir(), store.DiskFile)
	alter := func(file []byte, change func(b *bbolt.Bucket) error) {
		require.NoError(t, os.WriteFile(path, file, 0o600))
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
		require.NoError(t, err)
		require.NoError(t, db.Update(func(tx *bbolt.Tx) error { return change(tx.Bucket([]byte("streams"))) }))
		require.NoError(t, db.Close())
	}
	var keys, values [][]byte
	alter(m.file, func(b *bbolt.Bucket) error {
		return b.ForEach(func(k, v []byte) error {
			keys, values = append(keys, bytes.Clone(k)), append(values, bytes.Clone(v))
			return nil
		})
	})
	altered := 0
	for i, key := range keys {
		if altered >= testenv.ByLane(21, math.MaxInt) {
			break
		}
		if i+1 == len(keys) || !bytes.Equal(key[:8], keys[i+1][:8]) {
			continue
		}
		otherStream, otherFirst, otherLast := bytes.Clone(key), bytes.Clone(key), bytes.Clone(values[i])
		otherStream[3] ^= 1
		otherFirst[12] ^= 1
		otherLast[23] ^= 1
		for what, put := range map[string][2][]byte{
			"stream": {otherStream, values[i]}, "first": {otherFirst, values[i]}, "last": {key, otherLast},
		} {
			alter(m.file, func(b *bbolt.Bucket) error {
				if err := b.Delete(key); err != nil {
					return err
				}
				return b.Put(put[0], put[1])
			})
			d, err := store.OpenDisk(filepath.Dir(path), 100)
			require.NoError(t, err)
			require.Equal(t, "errors", m.compare(t, d, d.Tip()), "the %s of %x is altered", what, key)
			require.NoError(t, d.Close())
			altered++
		}
	}
	require.Greater(t, altered, 20)
}
