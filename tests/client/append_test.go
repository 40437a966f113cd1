package client_test

import (
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestAppendAndRead(t *testing.T) {
	c := embedded(t)
	require.NoError(t, c.Ping(t.Context()))
	id := uuid.New()
	r, err := c.Append(t.Context(), "s", eventstore.NoStream, []eventstore.EventData{
		{ID: id, Type: "first", JSON: true, Data: []byte(`{"a":1}`), Metadata: []byte(`{"m":2}`)},
		eventstore.JSONEvent("second", map[string]int{"b": 2}),
		{Type: "third"},
	})
	require.NoError(t, err)
	require.EqualValues(t, 0, r.First)
	require.EqualValues(t, 2, r.Last)
	require.Positive(t, r.Position.Commit)
	require.Equal(t, r.Position.Commit, r.Position.Prepare)

	first, err := c.ReadEvent(t.Context(), "s", eventstore.Start)
	require.NoError(t, err)
	e := first.Event
	require.Equal(t, "s", e.Stream)
	require.Equal(t, id, e.ID)
	require.Equal(t, "first", e.Type)
	require.True(t, e.JSON)
	require.JSONEq(t, `{"a":1}`, string(e.Data))
	require.JSONEq(t, `{"m":2}`, string(e.Metadata))
	require.False(t, e.Created.IsZero())
	require.Nil(t, first.Link)
	require.Equal(t, eventstore.After(0), first.Checkpoint())
	var decoded struct{ A int }
	require.NoError(t, e.Decode(&decoded))
	require.Equal(t, 1, decoded.A)

	last, err := c.ReadEvent(t.Context(), "s", eventstore.End)
	require.NoError(t, err)
	require.Equal(t, "third", last.Event.Type)
	require.NotZero(t, last.Event.ID, "the client makes an id")
	require.False(t, last.Event.JSON)
	behind, err := c.ReadEvent(t.Context(), "s", eventstore.After(0))
	require.NoError(t, err)
	require.EqualValues(t, 1, behind.Event.Number)
}

func TestAppendDoesNotChangeTheEvents(t *testing.T) {
	c := embedded(t)
	events := []eventstore.EventData{{Type: "t"}}
	_, err := c.Append(t.Context(), "s", eventstore.Any, events)
	require.NoError(t, err)
	require.Zero(t, events[0].ID)
	_, err = c.Append(t.Context(), "s", eventstore.Any, events)
	require.NoError(t, err)
	require.Equal(t, []int64{0, 1}, func() (n []int64) {
		for e, err := range c.ReadStream(t.Context(), "s", eventstore.Start) {
			require.NoError(t, err)
			n = append(n, e.Event.Number)
		}
		return n
	}(), "two appends, two events")
}

// Results can be arguments of the next call without a conversion.
func TestResultsAreArgumentsOfTheNextCall(t *testing.T) {
	c := embedded(t)
	ctx := t.Context()
	first, err := c.AppendOne(ctx, "s", eventstore.NoStream, eventstore.EventData{Type: "numbered", Data: []byte("0")})
	require.NoError(t, err)
	second, err := c.Append(ctx, "s", first.Last, []eventstore.EventData{{Type: "numbered", Data: []byte("1")}})
	require.NoError(t, err)
	require.Equal(t, []int64{1}, numbers(t, c, "s", first.Next()))
	require.Empty(t, numbers(t, c, "s", second.Next()))

	last, err := c.LastEvent(ctx, "s")
	require.NoError(t, err)
	third, err := c.AppendOne(ctx, "s", last.Version(), eventstore.EventData{Type: "numbered", Data: []byte("2")})
	require.NoError(t, err)
	require.EqualValues(t, 2, third.Last)
	_, err = c.AppendOne(ctx, "s", last.Event.Version(), eventstore.EventData{Type: "numbered"})
	require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)

	require.Equal(t, eventstore.Start, eventstore.NoStream.Next())
	require.Equal(t, eventstore.End, eventstore.Any.Next())
}

// AppendAsync sends the appends in the order of the calls. After Wait, they are not in flight any more.
func TestAsyncAppendsAreStoredInOrder(t *testing.T) {
	const n = 2000
	c := embedded(t, eventstore.WithMaxInFlight(16))
	ctx := t.Context()
	pending := make([]*eventstore.PendingWrite, n)
	for i := range pending {
		pending[i] = c.AppendAsync(ctx, "s", eventstore.ExpectedVersion(i-1), numbered(1))
	}
	require.NoError(t, c.Ping(ctx))
	for i, p := range pending {
		for range 2 { // later calls return the same result
			result, err := p.Wait(ctx)
			require.NoError(t, err)
			require.EqualValues(t, i, result.Last)
		}
	}
	_, err := c.AppendAsync(ctx, "s", 7, numbered(1)).Wait(ctx)
	require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
	_, err = c.AppendAsync(ctx, "", eventstore.Any, numbered(1)).Wait(ctx)
	require.ErrorIs(t, err, eventstore.ErrArgument)
}
