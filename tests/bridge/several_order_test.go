package bridge_test

import (
	"net/http"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
)

// requireLog checks that the log has the events of parts once and in their order, and no others of the type "t".
func requireLog(t *testing.T, c *es.Client, parts ...es.StreamAppend) {
	t.Helper()
	type stored struct {
		stream string
		id     uuid.UUID
	}
	var want, got []stored
	for _, p := range parts {
		for _, e := range p.Events {
			want = append(want, stored{p.Stream, e.ID})
		}
	}
	for r, err := range c.ReadStream(t.Context(), es.AllStreams, es.Start) {
		require.NoError(t, err)
		if e := r.Original(); e.Type == "t" {
			got = append(got, stored{e.Stream, e.ID})
		}
	}
	require.Equal(t, want, got)
}

func TestAppendStreamsKeepsTheOrderOfItsEntries(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		first := []es.StreamAppend{part("a", es.NoStream, 2), part("b", es.Any, 1), part("a", es.Any, 1), part("b", es.Any, 3)}
		for range 2 { // a whole repeat stores nothing
			numbers, err := appendParts(t, w.grpc, first...)
			require.NoError(t, err)
			require.Equal(t, []es.ExpectedVersion{0, 1, 0, 0, 2, 2, 1, 3}, numbers)
		}
		second := []es.StreamAppend{part("a", 2, 1), part("b", 3, 0), part("c", es.Any, 1), part("a", es.Any, 2), part("a", 5, 1)}
		numbers, err := appendParts(t, w.grpc, second...)
		require.NoError(t, err)
		require.Equal(t, []es.ExpectedVersion{3, 3, 3, 3, 0, 0, 4, 5, 6, 6}, numbers)

		_, err = appendParts(t, w.grpc, part("a", 5, 1), part("b", es.Any, 1), part("a", 6, 1))
		var conflict *es.WrongExpectedVersionError
		require.ErrorAs(t, err, &conflict)
		require.Equal(t, es.WrongExpectedVersionError{Stream: "a", Expected: 5, Actual: 6}, *conflict)
		requireLog(t, w.grpc, append(first, second...)...)
	})
}

func TestAppendStreamsIgnoresNoCheckOfALaterEntry(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		for _, c := range []struct {
			first, later es.StreamAppend
			says         string
		}{
			{part("a", 4, 2), part("a", 4, 1), "leave the stream at 6"},
			{part("a", 4, 2), part("a", 0, 1), "leave the stream at 6"}, // Expected was left out
			{part("a", 4, 2), part("a", es.NoStream, 1), "leave the stream at 6"},
			{part("a", 4, 2), part("a", es.StreamExists, 1), "leave the stream at 6"},
			{part("a", es.Any, 2), part("a", 0, 1), "cannot be checked"},
			{part("a", es.Any, 1), part("a", es.NoStream, 1), "cannot be checked"},
			{part("a", es.Any, 1), part("a", es.StreamExists, 1), "cannot be checked"},
			{part("a", es.NoStream, 1), part("a", 0, 1), "cannot be checked"},
			{part("a", 4, 0), part("a", es.Any, 1), "repeated stream must have events"},
			{part("a", 4, 1), part("a", 5, 0), "repeated stream must have events"},
		} {
			_, err := appendParts(t, w.grpc, c.first, part("b", es.Any, 1), c.later)
			require.ErrorIs(t, err, es.ErrArgument)
			require.ErrorContains(t, err, `stream "a": appends[2]`)
			require.ErrorContains(t, err, c.says)
		}
		requireLog(t, w.grpc)
	})
}

func TestAppendStreamsFindsItsEntriesAfterALostReply(t *testing.T) {
	t.Parallel()
	for _, stored := range []bool{true, false} {
		on261(t, func(t *testing.T, w *world) {
			before := []es.StreamAppend{part("a", es.Any, 1), part("b", es.Any, 2)}
			_, err := appendParts(t, w.grpc, before...)
			require.NoError(t, err)
			c, calls := throughProxy(t, w, func(n int64, store func()) *rpc.Status {
				if n > 1 {
					return nil
				}
				if stored {
					store()
				}
				panic(http.ErrAbortHandler)
			})
			parts := []es.StreamAppend{
				part("a", es.Any, 2), part("b", 1, 1), part("c", es.NoStream, 1), part("a", es.Any, 1), part("b", 2, 2), part("c", es.Any, 1),
			}
			numbers, err := appendParts(t, c, parts...)
			require.NoError(t, err)
			require.Equal(t, []es.ExpectedVersion{1, 2, 2, 2, 0, 0, 3, 3, 3, 4, 1, 1}, numbers)
			require.Equal(t, stored, calls.Load() == 1)
			requireLog(t, w.grpc, append(before, parts...)...)
		})
	}
}
