package storagetest

import (
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// testOnce checks that eventsrc.Once keeps a repeated write from being stored twice, even after many other events.
func testOnce(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, key := open(t), uuid.NewString()
	stream := "storagetest-" + key
	// Each call builds a new Stream, like a process that has just started and remembers nothing.
	react := func(storage eventsrc.Storage, id string) (eventsrc.Result, error) {
		s := eventsrc.NewStream(storage, "storagetest", typed.NewRegistry[any](typed.JSON[int]("posted")))
		return s.Save(t.Context(), key, s.Insert(1, 2).With(eventsrc.Once(id)))
	}

	var writers sync.WaitGroup
	for _, writer := range []eventsrc.Storage{storage, open(t)} {
		writers.Go(func() {
			result, err := react(writer, "post/é")
			if assert.NoError(t, err) {
				assert.Equal(t, int64(1), result.Sequence)
			}
		})
	}
	writers.Wait()

	for range 110 { // bury the first write under more events than ordinary deduplication remembers
		_, err := storage.Append(t.Context(), stream, eventstore.Any, newEvents(10))
		require.NoError(t, err)
	}

	result, err := react(open(t), "post/é")
	require.NoError(t, err)
	require.Equal(t, eventsrc.Result{Sequence: 1, Repeated: true}, result)
	result, err = react(storage, "post/e")
	require.NoError(t, err)
	require.Equal(t, eventsrc.Result{Sequence: 1103}, result)

	// Delete the original events. A retry can no longer be recognized as a duplicate, so it must fail.
	require.NoError(t, storage.TruncateBefore(t.Context(), stream, 2))
	_, err = react(storage, "post/é")
	require.ErrorIs(t, err, eventsrc.ErrTruncated)
}
