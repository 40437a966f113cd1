package eventsrc_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// limitedStorage rejects large appends, as servers do.
type limitedStorage struct{ eventsrc.Storage }

func (s limitedStorage) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	size := 0
	for _, e := range events {
		size += len(e.Data)
	}
	if size > 1_000_000 {
		return eventstore.WriteResult{}, fmt.Errorf("%d bytes are too many", size)
	}
	return s.Storage.Append(ctx, stream, expected, events)
}

func TestJoinCopiesLargeEvents(t *testing.T) {
	events := newEvents(20)
	for i := range events {
		events[i].Data = bytes.Repeat([]byte{byte(i)}, 300_000)
	}
	next := eventsrc.Memory()
	joined := eventsrc.Join(limitedStorage{next}, storageWith(t, events))
	written, err := joined.Append(t.Context(), "account-7", eventstore.ExpectedVersion(19), newEvents(1))
	require.NoError(t, err)
	require.Equal(t, eventstore.ExpectedVersion(20), written.Last)
	require.Equal(t, events, readPages(t, next, 0, 10)[:20])
}

// An old program still runs, and stores an event with the same number as one in the new storage.
func TestJoinFindsAProgramThatWritesToTheOldStorage(t *testing.T) {
	old, next := eventsrc.Memory(), eventsrc.Memory()
	_, before := newAccounts(old, accountConfig{})
	deposit(t, before, 1)
	_, after := newAccounts(eventsrc.Join(next, old), accountConfig{})
	deposit(t, after, 1)
	deposit(t, before, 1)
	_, err := after.Update(t.Context(), "7", store(Deposited{1}))
	require.ErrorContains(t, err, "stop the program that still writes only to the old one")
}

// copyAccounts copies the category account, and returns all errors.
func copyAccounts(t *testing.T, to, from eventsrc.Storage) (all error) {
	t.Helper()
	for _, err := range eventsrc.CopyStreams(t.Context(), to, from.(eventsrc.Lister), "account") {
		all = errors.Join(all, err)
	}
	return all
}

func TestStreamsWithOtherEventsAreNotJoined(t *testing.T) {
	for _, count := range []int{1, 2, 3} { // the old stream is shorter, as long, and longer
		first := newEvents(1)
		old, next := storageWith(t, slices.Concat(first, newEvents(count))), storageWith(t, slices.Concat(first, newEvents(2)))
		joined := eventsrc.Join(next, old)
		for from := range int64(6) {
			_, err := joined.ReadPage(t.Context(), "account-7", from, 1)
			require.ErrorContains(t, err, "differs between the two storages")
		}
		_, err := joined.Append(t.Context(), "account-7", eventstore.Any, newEvents(1))
		require.ErrorContains(t, err, "differs between the two storages")
		require.ErrorContains(t, joined.TruncateBefore(t.Context(), "account-7", 1), "differs between the two storages")
		require.ErrorContains(t, copyAccounts(t, next, old), "differs between the two storages")
		require.Len(t, readPages(t, next, 0, 10), 3)
	}
}

func TestCopyStreamsComparesAllEvents(t *testing.T) {
	events := newEvents(3)
	old := storageWith(t, events)
	events[1] = newEvents(1)[0]
	require.ErrorContains(t, copyAccounts(t, storageWith(t, events), old), `event 1 of "account-7" differs`)
}

func TestJoinDoesNotContinueAfterAnEventThatItCannotCompare(t *testing.T) {
	old, next := storageWith(t, newEvents(3)), storageWith(t, newEvents(2))
	require.NoError(t, next.TruncateBefore(t.Context(), "account-7", 2))
	_, err := eventsrc.Join(next, old).ReadPage(t.Context(), "account-7", 0, 10)
	require.ErrorIs(t, err, eventsrc.ErrTruncated)
	require.ErrorIs(t, copyAccounts(t, next, old), eventsrc.ErrTruncated)
}

func TestFollowOfJoinDoesNotContinueWithOtherEvents(t *testing.T) {
	next := eventsrc.Memory()
	for e, err := range eventsrc.Join(next, storageWith(t, newEvents(1))).Follow(t.Context(), "account-7", 0) {
		if err != nil {
			require.ErrorContains(t, err, "differs between the two storages")
			return
		}
		require.Zero(t, e.Event.Number)
		_, err = next.Append(t.Context(), "account-7", eventstore.NoStream, newEvents(2))
		require.NoError(t, err)
	}
	t.Fatal("Follow has ended without an error")
}

func TestAnInterruptedCopyEndsWithAnError(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var last error
	for _, last = range eventsrc.CopyStreams(ctx, eventsrc.Memory(), storageWith(t, newEvents(1)).(eventsrc.Lister), "account") {
		cancel()
	}
	require.ErrorIs(t, last, context.Canceled)
}
