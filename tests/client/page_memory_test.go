package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// With the option Borrowed, an event is valid until the next step. A clone stays valid.
func TestBorrowedEvents(t *testing.T) {
	c := embedded(t)
	ctx := t.Context()
	const n = 100
	_, err := c.Append(ctx, "s", eventstore.NoStream, numbered(n))
	require.NoError(t, err)
	var owned, kept []eventstore.ResolvedEvent
	for e, err := range c.ReadStream(ctx, "s", eventstore.Start) {
		require.NoError(t, err)
		owned = append(owned, e)
	}
	require.Len(t, owned, n)
	for e, err := range c.ReadStream(ctx, "s", eventstore.Start, eventstore.Borrowed(), eventstore.PageSize(7)) {
		require.NoError(t, err)
		require.Equal(t, owned[len(kept)], e)
		kept = append(kept, e.Clone())
	}
	require.Equal(t, owned, kept)
	slice, err := c.ReadPage(ctx, "s", eventstore.Start, n, eventstore.Borrowed())
	require.NoError(t, err)
	require.Equal(t, owned, slice.Events, "ReadPage ignores Borrowed")
}

// When the caller leaves a loop, the last event stays valid during later reads.
func TestTheLastBorrowedEventIsNotOverwritten(t *testing.T) {
	c := numberedStream(t, 10)
	for range 10 {
		var left eventstore.ResolvedEvent
		for e, err := range c.ReadStream(t.Context(), "stream", eventstore.Start, eventstore.Borrowed()) {
			require.NoError(t, err)
			if left = e; e.Event.Number == 3 {
				break
			}
		}
		for e, err := range c.ReadStream(t.Context(), "stream", eventstore.At(5), eventstore.Borrowed()) {
			require.NoError(t, err)
			require.NotSame(t, left.Event, e.Event)
		}
		require.Equal(t, "3", string(left.Event.Data))
		require.EqualValues(t, 3, left.Event.Number)
	}
}
