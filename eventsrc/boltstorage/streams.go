package boltstorage

import (
	"bytes"
	"context"
	"fmt"
	"iter"

	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// Streams implements [eventsrc.Lister]. It is safe to use the storage while iterating over the names.
func (s *Storage) Streams(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		var names []string
		err := s.db.View(func(tx *bbolt.Tx) error {
			streams := tx.Bucket(s.bucket)
			if streams == nil {
				return fmt.Errorf("bucket %q does not exist", s.bucket)
			}

			c := streams.Cursor()
			for name, _ := c.Seek([]byte(prefix)); bytes.HasPrefix(name, []byte(prefix)) && name != nil; name, _ = c.Next() {
				names = append(names, string(name))
			}
			return nil
		})
		if err == nil && ctx.Err() != nil {
			err = pause.ContextError(ctx, nil)
		}
		if err != nil {
			yield("", err)
			return
		}

		for _, name := range names {
			if !yield(name, nil) {
				return
			}
		}
	}
}
