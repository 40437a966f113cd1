package backlog_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/backlog"
)

func TestCount(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	overGRPC, err := eventstore.Connect(t.Context(), srv.GRPCURL())
	require.NoError(t, err)
	defer func() { require.NoError(t, overGRPC.Close()) }()
	for name, c := range map[string]*eventstore.Client{"tcp": srv.Client(t), "grpc": overGRPC} {
		t.Run(name, func(t *testing.T) { testCount(t, c, name) })
	}
}

func TestUntilEndsASearchOverGRPC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.ForceEmbedded())
		c, err := eventstore.Connect(t.Context(), srv.GRPCURL(), eventstore.WithDialer(srv.Dial))
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		srv.Pause()
		defer srv.Resume()
		began := time.Now()
		b, err := backlog.Count(t.Context(), c, backlog.Query{Stream: "$all", Where: eventstore.StreamPrefix("a"), Until: began.Add(time.Second)})
		require.NoError(t, err)
		require.True(t, b.IsLowerBound)
		require.Equal(t, 2*time.Second, time.Since(began))
	})
}

func testCount(t *testing.T, c *eventstore.Client, stream string) {
	ctx := t.Context()
	write := func(stream string, n int) {
		events := make([]eventstore.EventData, n)
		for i := range events {
			events[i] = eventstore.JSONEvent([]string{"even", "odd"}[i%2], i)
		}
		_, err := c.Append(ctx, stream, eventstore.Any, events)
		require.NoError(t, err)
	}
	count := func(q backlog.Query) backlog.Backlog {
		b, err := backlog.Count(ctx, c, q)
		require.NoError(t, err)
		return b
	}
	write("before-"+stream, 1)
	before, err := c.ReadEvent(ctx, eventstore.AllStreams, eventstore.End)
	require.NoError(t, err)
	write(stream, 3000)
	odd, own := eventstore.EventTypePrefix("odd"), eventstore.StreamPrefix(stream)
	isOdd := func(e *eventstore.Event) bool { return e.Type == "odd" }
	for want, queries := range map[int64][]backlog.Query{
		3000: {{Stream: stream}, {Stream: "$all", From: before.Checkpoint()}, {Stream: "$all", Where: own}},
		2990: {{Stream: stream, From: eventstore.After(9)}, {Stream: stream, From: eventstore.At(10), Limit: 1}},
		1500: {{Stream: stream, Where: odd}, {Stream: stream, Keep: isOdd}, {Stream: "$all", Where: own, Keep: isOdd}},
		0:    {{Stream: stream, From: eventstore.After(2999)}, {Stream: stream, From: eventstore.End}, {Stream: "none"}, {Stream: "none", Where: odd}},
	} {
		for i, q := range queries {
			b := count(q)
			require.Equal(t, fmt.Sprint(want, false, want == 0), fmt.Sprint(b.Events, b.IsLowerBound, b.Oldest.IsZero()), "query %d", i)
			q.From = b.Next
			require.Zero(t, count(q).Events, "after query %d for %d", i, want)
		}
	}

	first := count(backlog.Query{Stream: "$all", Where: own}).First
	require.EqualValues(t, 1, count(backlog.Query{Stream: "$all", Where: own, To: first}).Events)

	for _, q := range []backlog.Query{{Stream: "$all", Where: own, Limit: 1000}, {Stream: "$all", Where: own, Until: time.Now()}} {
		part := count(q)
		require.True(t, part.IsLowerBound)
		require.Less(t, part.Events, int64(3000))
		require.EqualValues(t, 3000, part.Events+count(backlog.Query{Stream: "$all", Where: own, From: part.Next}).Events)
	}

	require.NoError(t, c.TruncateBefore(ctx, stream, 2900))
	for _, q := range []backlog.Query{{Stream: stream}, {Stream: stream, From: eventstore.After(5), Where: own}} {
		b := count(q)
		require.EqualValues(t, 100, b.Events)
		require.Equal(t, eventstore.After(2900), b.First)
	}
	_, err = c.HardDelete(ctx, stream, eventstore.Any)
	require.NoError(t, err)
	require.Zero(t, count(backlog.Query{Stream: stream}).Events)
}
