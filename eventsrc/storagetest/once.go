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

// testOnce checks that the storage gives back the ID of an old call, and shows when it may have been deleted.
func testOnce(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, key := open(t), uuid.NewString()
	stream := "storagetest-" + key
	react := func(storage eventsrc.Storage, id string) (eventsrc.Result, error) { // in a process that has just started
		s := eventsrc.NewStream(storage, "storagetest", typed.NewRegistry[any](typed.JSON[int]("posted")))
		return s.Save(t.Context(), key, s.Insert(1, 2).With(eventsrc.Once(id)))
	}
	var rivals sync.WaitGroup
	for _, rival := range []eventsrc.Storage{storage, open(t)} {
		rivals.Go(func() {
			result, err := react(rival, "post/é")
			if assert.NoError(t, err) {
				assert.Equal(t, int64(1), result.Sequence)
			}
		})
	}
	rivals.Wait()
	for range 110 { // more events than a RequestID outlasts
		_, err := storage.Append(t.Context(), stream, eventstore.Any, newEvents(10))
		require.NoError(t, err)
	}

	result, err := react(open(t), "post/é")
	require.NoError(t, err)
	require.Equal(t, eventsrc.Result{Sequence: 1, Repeated: true}, result)
	result, err = react(storage, "post/e")
	require.NoError(t, err)
	require.Equal(t, eventsrc.Result{Sequence: 1103}, result)

	require.NoError(t, storage.TruncateBefore(t.Context(), stream, 2))
	_, err = react(storage, "post/é")
	require.ErrorIs(t, err, eventsrc.ErrTruncated)
}
