package storagetest

import (
	"errors"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// openMulti opens a storage that can append to several streams, or skips the test.
func openMulti(t *testing.T, open func(t *testing.T) eventsrc.Storage) eventsrc.MultiAppender {
	t.Helper()
	storage, ok := open(t).(eventsrc.MultiAppender)
	if !ok {
		t.Skip("NOT TESTED: appends to several streams, because the storage is not an eventsrc.MultiAppender")
	}

	_, err := storage.AppendStreams(t.Context(), nil)
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skipf("NOT TESTED: appends to several streams, because the storage reports: %v", err)
	}
	require.NoError(t, err)
	return storage
}

// plainEvents returns test events that are valid in an append to several streams.
func plainEvents(count int) []eventstore.EventData {
	events := newEvents(count)
	for i := range events {
		events[i].Type = "plain" // the default types contain a space, which the server forbids in a multi-stream append
	}
	return events
}

func testAppendStreams(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, a, b, checked := openMulti(t, open), newStream(), newStream(), newStream()
	appends := func(versions ...eventstore.ExpectedVersion) []eventstore.StreamAppend {
		return []eventstore.StreamAppend{
			{Stream: a, Expected: versions[0], Events: plainEvents(2)},
			{Stream: checked, Expected: versions[1]},
			{Stream: b, Expected: versions[2], Events: plainEvents(1)},
		}
	}

	first := appends(-1, -1, -1)
	results, err := storage.AppendStreams(t.Context(), first)
	require.NoError(t, err)
	require.Len(t, results, 3)
	for i, want := range [][2]eventstore.ExpectedVersion{{0, 1}, {-1, -1}, {0, 0}} {
		require.Equal(t, want, [2]eventstore.ExpectedVersion{results[i].First, results[i].Last})
	}
	_, err = storage.Append(t.Context(), checked, eventstore.NoStream, newEvents(1))
	require.NoError(t, err, "a check does not create its stream")

	for stream, rejected := range map[string][]eventstore.StreamAppend{a: appends(0, 0, 0), checked: appends(1, -1, 0), b: appends(1, 0, 1)} {
		_, err := storage.AppendStreams(t.Context(), rejected)
		var wrong *eventstore.WrongExpectedVersionError
		require.ErrorAs(t, err, &wrong)
		require.Equal(t, stream, wrong.Stream)
		require.False(t, eventstore.MaybeApplied(err))
	}

	invalid := appends(1, 0, 0)
	invalid[2].Events[0] = invalid[2].Events[0].WithError(eventstore.ErrArgument)
	_, err = storage.AppendStreams(t.Context(), invalid)
	require.ErrorIs(t, err, eventstore.ErrArgument)

	second := appends(1, 0, 0)
	_, err = storage.AppendStreams(t.Context(), second)
	require.NoError(t, err)
	for _, i := range []int{0, 2} {
		want, stored := append(first[i].Events, second[i].Events...), read(t, open(t), first[i].Stream, 0, 10)
		require.Len(t, stored, len(want), "a rejected call stores nothing")
		for j := range want {
			require.Equal(t, want[j].ID, stored[j].ID)
			require.Equal(t, want[j].Data, stored[j].Data)
		}
	}
}

// testWriteSkew runs two writers, each of which appends only if the other's stream is empty. Exactly one must succeed.
func testWriteSkew(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storages := []eventsrc.MultiAppender{openMulti(t, open), openMulti(t, open)}
	for range 10 {
		streams, errs := []string{newStream(), newStream()}, make([]error, 2)
		var group sync.WaitGroup
		for i, storage := range storages {
			group.Go(func() {
				_, errs[i] = storage.AppendStreams(t.Context(), []eventstore.StreamAppend{
					{Stream: streams[i], Expected: eventstore.NoStream, Events: plainEvents(1)},
					{Stream: streams[1-i], Expected: eventstore.NoStream},
				})
			})
		}
		group.Wait()

		require.NotEqual(t, errs[0] == nil, errs[1] == nil, "exactly one must succeed: %v", errs)
		require.ErrorIs(t, errors.Join(errs...), eventstore.ErrWrongExpectedVersion)
	}
}
