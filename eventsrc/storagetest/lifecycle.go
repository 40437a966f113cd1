package storagetest

import (
	"context"
	"math"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/app/tombstone"
	"github.com/goeventstore/eventstore/subscription"
	"github.com/goeventstore/eventstore/typed"
)

// testCallAndDelete checks that another process sees the outcome of a call, and the deletion of its aggregate.
func testCallAndDelete(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	key := uuid.NewString()
	start := func() (*eventsrc.Stream[any], *eventsrc.View[any, int]) {
		s := eventsrc.NewStream(open(t), "storagetest", typed.NewRegistry[any](typed.JSON[int]("posted")))
		return s, eventsrc.NewView(s, eventsrc.ViewConfig[any, int]{Evolve: func(n int, _ typed.Event[any]) int { return n + 1 }})
	}
	calls := 0
	post := func(context.Context, string) (any, error) {
		calls++
		return calls, nil
	}

	for _, isRepeat := range []bool{false, true} {
		stream, _ := start()
		result, err := stream.Call(t.Context(), key, "post", post)
		require.NoError(t, err)
		require.Equal(t, eventsrc.Result{Repeated: isRepeat}, result)
	}

	for range 2 {
		_, view := start()
		require.NoError(t, view.Delete(t.Context(), key, func(eventsrc.State[int]) ([]any, error) { return []any{0}, nil }))
	}
	stream, view := start()
	isDeleted, err := view.IsDeleted(t.Context(), key)
	require.NoError(t, err)
	require.True(t, isDeleted)

	_, err = stream.Call(t.Context(), key, "post", post)
	require.ErrorIs(t, err, eventsrc.ErrTruncated, "the outcome is gone, so a repeat cannot be recognized")
	require.Equal(t, 1, calls)

	page, err := open(t).ReadPage(t.Context(), "storagetest-"+key, 0, 10)
	require.NoError(t, err)
	require.Len(t, page.Events, 2, "the closing event and the tombstone remain")
	require.Equal(t, tombstone.Type, page.Events[1].Original().Type)

	for _, beyond := range []int64{page.Last + 1, math.MaxInt64} {
		for _, err = range stream.Follow(t.Context(), key, eventstore.After(beyond)) {
			break
		}
		require.ErrorIs(t, err, subscription.ErrBeyondEnd, "a page after the last event must have the number of that event")
	}
}
