package server

import (
	"encoding/binary"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
)

// BenchmarkAppendOnDisk is BenchmarkAppend1024InFlight on disk. Compare it with BenchmarkBareBolt.
func BenchmarkAppendOnDisk(b *testing.B) {
	s, c, err := startCommitting(Config{DB: b.TempDir(), HTTP: Off})
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, s.Close()) })
	conn := dialTo(b, s)
	var commits atomic.Int64
	count := func(commit func() error) error {
		commits.Add(1)
		return commit()
	}
	c.commit.Store(&count)
	append1024InFlight(b, conn, "bench")
	b.ReportMetric(float64(b.N)/float64(commits.Load()), "appends/commit")
}

// BenchmarkBareBolt writes records of the size of a stored event to bbolt, one at a time, with 500 in a transaction.
func BenchmarkBareBolt(b *testing.B) {
	const together = 500
	const size = 330 // the size of a stored event of 256 bytes
	db, err := bbolt.Open(filepath.Join(b.TempDir(), "bare.db"), 0o600, &bbolt.Options{FreelistType: bbolt.FreelistMapType})
	require.NoError(b, err)
	defer func() { require.NoError(b, db.Close()) }()
	value := make([]byte, size)
	bucket := []byte("records")
	b.ResetTimer()
	for n := 0; n < b.N; {
		err := db.Update(func(tx *bbolt.Tx) error {
			records, err := tx.CreateBucketIfNotExists(bucket)
			for range together {
				if n < b.N && err == nil {
					err = records.Put(binary.BigEndian.AppendUint64(nil, uint64(n)), value)
					n++
				}
			}
			return err
		})
		require.NoError(b, err)
	}
}
