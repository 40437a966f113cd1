package client_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestReadStreamInBothDirections(t *testing.T) {
	c := embedded(t)
	_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(25))
	require.NoError(t, err)
	up := func(from, to int64) (n []int64) {
		for i := from; i <= to; i++ {
			n = append(n, i)
		}
		return n
	}
	down := func(from, to int64) (n []int64) {
		for i := from; i >= to; i-- {
			n = append(n, i)
		}
		return n
	}
	tests := []struct {
		name string
		from eventstore.Checkpoint
		opts []eventstore.ReadOption
		want []int64
	}{
		{"all", eventstore.Start, nil, up(0, 24)},
		{"pages of 7", eventstore.Start, []eventstore.ReadOption{eventstore.PageSize(7)}, up(0, 24)},
		{"pages of 5, which end with the stream", eventstore.Start, []eventstore.ReadOption{eventstore.PageSize(5)}, up(0, 24)},
		{"one by one", eventstore.Start, []eventstore.ReadOption{eventstore.PageSize(1)}, up(0, 24)},
		{"at", eventstore.At(20), nil, up(20, 24)},
		{"after", eventstore.After(20), nil, up(21, 24)},
		{"after the last", eventstore.After(24), nil, nil},
		{"far after the last", eventstore.At(1000), nil, nil},
		{"at the largest number", eventstore.At(math.MaxInt64), nil, nil},
		{"after the largest number", eventstore.After(math.MaxInt64), []eventstore.ReadOption{eventstore.PageSize(7)}, nil},
		{"limit", eventstore.At(3), []eventstore.ReadOption{eventstore.Limit(4)}, up(3, 6)},
		{"limit over several pages", eventstore.At(3), []eventstore.ReadOption{eventstore.Limit(10), eventstore.PageSize(4)}, up(3, 12)},
		{"limit after the end", eventstore.At(20), []eventstore.ReadOption{eventstore.Limit(100)}, up(20, 24)},
		{"backward", eventstore.End, []eventstore.ReadOption{eventstore.Backward()}, down(24, 0)},
		{"backward in pages", eventstore.End, []eventstore.ReadOption{eventstore.Backward(), eventstore.PageSize(7)}, down(24, 0)},
		{"backward at", eventstore.At(3), []eventstore.ReadOption{eventstore.Backward()}, down(3, 0)},
		{"backward after", eventstore.After(3), []eventstore.ReadOption{eventstore.Backward()}, down(2, 0)},
		{"backward after the first", eventstore.After(0), []eventstore.ReadOption{eventstore.Backward()}, nil},
		{"backward from after the end", eventstore.At(40), []eventstore.ReadOption{eventstore.Backward(), eventstore.PageSize(3)}, down(24, 0)},
		{"backward with a limit", eventstore.End, []eventstore.ReadOption{eventstore.Backward(), eventstore.Limit(2)}, down(24, 23)},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			require.Equal(t, tt.want, numbers(t, c, "s", tt.from, tt.opts...))
		})
	}
}

func TestReadStopsWhenTheLoopStops(t *testing.T) {
	c := embedded(t)
	_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(25))
	require.NoError(t, err)
	n := 0
	for _, err := range c.ReadStream(t.Context(), "s", eventstore.Start, eventstore.PageSize(5)) {
		require.NoError(t, err)
		if n++; n == 7 {
			break
		}
	}
	require.Equal(t, 7, n)
}

func TestReadStreamReadsAllStreams(t *testing.T) {
	c := embedded(t)
	ctx := t.Context()
	_, err := c.Append(ctx, "s", eventstore.NoStream, numbered(3))
	require.NoError(t, err)
	var positions []eventstore.Position
	for e, err := range c.ReadStream(ctx, eventstore.AllStreams, eventstore.Start, eventstore.StreamPrefix("s")) {
		require.NoError(t, err)
		require.Equal(t, "s", e.Event.Stream)
		positions = append(positions, e.Position)
	}
	require.Len(t, positions, 3)

	last, err := c.LastEvent(ctx, eventstore.AllStreams)
	require.NoError(t, err)
	require.Equal(t, positions[2], last.Position)
	at, err := c.ReadEvent(ctx, eventstore.AllStreams, eventstore.AtPosition(positions[1]))
	require.NoError(t, err)
	require.EqualValues(t, 1, at.Event.Number)
	next, err := c.ReadEvent(ctx, eventstore.AllStreams, eventstore.AfterPosition(positions[1]))
	require.NoError(t, err)
	require.EqualValues(t, 2, next.Event.Number)
	_, err = c.ReadEvent(ctx, eventstore.AllStreams, eventstore.AfterPosition(positions[2]))
	require.ErrorIs(t, err, eventstore.ErrEventNotFound)
	_, err = c.ReadEvent(ctx, eventstore.AllStreams, eventstore.At(1))
	require.ErrorIs(t, err, eventstore.ErrArgument)
}

func TestReadPage(t *testing.T) {
	c := embedded(t)
	_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(10))
	require.NoError(t, err)
	page, err := c.ReadPage(t.Context(), "s", eventstore.At(2), 3)
	require.NoError(t, err)
	require.Len(t, page.Events, 3)
	require.Equal(t, eventstore.At(5), page.Next)
	require.EqualValues(t, 9, page.Last)
	require.False(t, page.End)
	page, err = c.ReadPage(t.Context(), "s", eventstore.At(8), 3)
	require.NoError(t, err)
	require.True(t, page.End)
	require.Equal(t, eventstore.At(10), page.Next)
	page, err = c.ReadPage(t.Context(), "s", eventstore.End, 3, eventstore.Backward())
	require.NoError(t, err)
	require.EqualValues(t, 9, page.Events[0].Event.Number)
	require.Equal(t, eventstore.At(6), page.Next)
	for _, count := range []int{0, -1, eventstore.MaxPageSize + 1} {
		_, err = c.ReadPage(t.Context(), "s", eventstore.Start, count)
		require.ErrorIs(t, err, eventstore.ErrArgument)
	}
}

func TestReadPageLeadsToTheNextPage(t *testing.T) {
	c := embedded(t)
	ctx := t.Context()
	_, err := c.Append(ctx, "s", eventstore.NoStream, numbered(5))
	require.NoError(t, err)

	read := func(stream string, from eventstore.Checkpoint, opts ...eventstore.ReadOption) (got []string) {
		for {
			page, err := c.ReadPage(ctx, stream, from, 2, opts...)
			require.NoError(t, err)
			require.Equal(t, stream, page.Stream)
			for _, e := range page.Events {
				if e.Event.Stream == "s" {
					got = append(got, string(e.Event.Data))
				}
			}
			if page.End {
				return got
			}
			from = page.Next
		}
	}
	forward, backward := []string{"0", "1", "2", "3", "4"}, []string{"4", "3", "2", "1", "0"}
	require.Equal(t, forward, read("s", eventstore.Start))
	require.Equal(t, backward, read("s", eventstore.End, eventstore.Backward()))
	require.Equal(t, forward, read(eventstore.AllStreams, eventstore.Start))
	require.Equal(t, backward, read(eventstore.AllStreams, eventstore.End, eventstore.Backward()))

	page, err := c.ReadPage(ctx, "s", eventstore.Start, 2)
	require.NoError(t, err)
	require.EqualValues(t, 4, page.Last)
	_, err = c.AppendOne(ctx, "s", page.Version(), eventstore.EventData{Type: "numbered"})
	require.NoError(t, err)
}
