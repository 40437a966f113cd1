package client_test

import (
	"encoding/json"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// requireRefusedWithoutACopy fails unless write returns ErrTooLarge, and allocates far less than the limit of a request.
func requireRefusedWithoutACopy(t *testing.T, name string, write func() error) {
	t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := write()
	runtime.ReadMemStats(&after)
	require.ErrorIs(t, err, eventstore.ErrTooLarge, name)
	require.False(t, eventstore.MaybeApplied(err), name)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(8<<20), name)
}

func TestAnOversizedWriteIsRefusedBeforeItIsCopied(t *testing.T) {
	ctx := t.Context()
	overTCP := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	overGRPC := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Dev()).Client(t)
	mebibyte := []byte(`{"text":"` + strings.Repeat("x", 1<<20) + `"}`)
	for name, events := range map[string][]eventstore.EventData{
		"data":        slices.Repeat([]eventstore.EventData{{Type: "t", Data: mebibyte}}, 64),
		"metadata":    slices.Repeat([]eventstore.EventData{{Type: "t", Metadata: mebibyte}}, 64),
		"many events": slices.Repeat([]eventstore.EventData{{Type: "t", Data: mebibyte[:200]}}, 300_000),
	} {
		for _, c := range []*eventstore.Client{overTCP, overGRPC} {
			requireRefusedWithoutACopy(t, name, func() error {
				_, err := c.Append(ctx, "s", eventstore.Any, events)
				return err
			})
			requireRefusedWithoutACopy(t, name, func() error {
				_, err := c.AppendAsync(ctx, "s", eventstore.Any, events).Wait(ctx)
				return err
			})
			requireRefusedWithoutACopy(t, name, func() error { return c.ContinueTransaction(0).Write(ctx, events) })
		}
		requireRefusedWithoutACopy(t, name, func() error {
			half := len(events) / 2
			_, err := overGRPC.AppendStreams(ctx, []eventstore.StreamAppend{
				{Stream: "a", Expected: eventstore.Any, Events: events[:half]}, {Stream: "b", Expected: eventstore.Any, Events: events[half:]},
			})
			return err
		})
	}
	custom := make(map[string]json.RawMessage)
	for key := range strings.SplitSeq("abcdefghijklmnop", "") {
		custom[key] = mebibyte
	}
	requireRefusedWithoutACopy(t, "stream metadata", func() error {
		_, err := overTCP.SetMetadata(ctx, "s", eventstore.Any, eventstore.StreamMetadata{Custom: custom})
		return err
	})
}

// The white space is not sent, so it does not count.
func TestMetadataThatFitsWithoutItsWhiteSpaceIsAccepted(t *testing.T) {
	testenv.FullLaneOnly(t)
	c := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Dev()).Client(t, eventstore.WithTimeout(time.Minute))
	padded := []byte(`{"a":` + strings.Repeat(" ", 17<<20) + `"b"}`)
	_, err := c.SetMetadata(t.Context(), "s", eventstore.Any, eventstore.StreamMetadata{Custom: map[string]json.RawMessage{"k": padded}})
	require.NoError(t, err)

	padded = []byte(`{"a":` + strings.Repeat(" ", 2<<20) + `"b"}`)
	events := slices.Repeat([]eventstore.EventData{{Type: "t", Metadata: padded}}, 33)
	_, err = c.AppendStreams(t.Context(), []eventstore.StreamAppend{{Stream: "s", Expected: eventstore.Any, Events: events}})
	require.NoError(t, err)
}
