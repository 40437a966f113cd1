package eventsrc_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

// sampleTombstone is a stored format. Never change it.
var sampleTombstone = eventstore.EventData{Type: "$aggregateDeleted", JSON: true, Data: []byte("{}")}

func TestTheStoredFormOfATombstone(t *testing.T) {
	storage := eventsrc.Memory()
	_, accounts := newAccounts(storage, accountConfig{})
	mustDeposit(t, accounts, "written", 2)
	require.NoError(t, accounts.Delete(t.Context(), "written", closeWithADeposit, eventsrc.RequestID("close")))

	page, err := storage.ReadPage(t.Context(), "account-written", 3, 1)
	require.NoError(t, err)
	e := page.Events[0].Event
	written := eventstore.EventData{Type: e.Type, JSON: e.JSON, Data: e.Data, Metadata: e.Metadata}
	require.Equal(t, sampleTombstone, written)

	mustDeposit(t, accounts, "sample", 2)
	require.NoError(t, errorOf(storage.Append(t.Context(), "account-sample", 1, []eventstore.EventData{sampleTombstone})))
	requireDeleted(t, storage, "sample", true)
	require.ErrorIs(t, errorOf(accounts.Get(t.Context(), "sample")), eventsrc.ErrTruncated)
}

// hookedStorage calls a function before each request, and fails the request with its error.
type hookedStorage struct {
	eventsrc.Storage
	before func(request string) error
}

func (s hookedStorage) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	if err := s.before("read"); err != nil {
		return eventstore.Page{}, err
	}
	return s.Storage.ReadPage(ctx, stream, from, count)
}

func (s hookedStorage) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	if err := s.before("append"); err != nil {
		return eventstore.WriteResult{}, err
	}
	return s.Storage.Append(ctx, stream, expected, events)
}

func (s hookedStorage) TruncateBefore(ctx context.Context, stream string, number int64) error {
	if err := s.before("truncate"); err != nil {
		return err
	}
	return s.Storage.TruncateBefore(ctx, stream, number)
}

var errStopped = errors.New("the process has stopped")

func withoutTruncation(storage eventsrc.Storage) eventsrc.Storage {
	return hookedStorage{storage, func(request string) error {
		if request == "truncate" {
			return errStopped
		}
		return nil
	}}
}

func withdrawAll(s eventsrc.State[Account]) ([]AccountEvent, error) {
	if s.Value.Cents == 0 {
		return nil, nil
	}
	return []AccountEvent{Withdrawn{s.Value.Cents}}, nil
}

func storedTypes(t *testing.T, storage eventsrc.Storage, key string) (types []string) {
	t.Helper()
	page, err := storage.ReadPage(t.Context(), "account-"+key, 0, 100)
	require.NoError(t, err)
	for _, e := range page.Events {
		types = append(types, e.Event.Type)
	}
	return types
}

var typesAfterDeletion = []string{"money-withdrawn", sampleTombstone.Type}

func TestARepeatFinishesADeletionThatHasStoppedAtAnyRequest(t *testing.T) {
	onEachKindOfStorage(t, func(t *testing.T, storage eventsrc.Storage) {
		for _, allowTruncated := range []bool{false, true} {
			cfg := accountConfig{AllowTruncated: allowTruncated, Snapshots: eventsrc.MemorySnapshots(), SnapshotEvery: 1}
			for requests, err := 0, errStopped; err != nil; requests++ {
				key := fmt.Sprint(allowTruncated, requests)
				_, accounts := newAccounts(storage, cfg)
				mustDeposit(t, accounts, key, 3)

				left := requests
				_, stopping := newAccounts(hookedStorage{storage, func(string) error {
					if left--; left < 0 {
						return errStopped
					}
					return nil
				}}, cfg)
				err = stopping.Delete(t.Context(), key, withdrawAll)
				_, _ = accounts.Get(t.Context(), key) // it may store a snapshot of what it finds

				require.NoError(t, accounts.Delete(t.Context(), key, withdrawAll), key)
				require.Equal(t, typesAfterDeletion, storedTypes(t, storage, key), key)
				stored, failed := accounts.Get(t.Context(), key, eventsrc.StoredEarliest())
				require.NoError(t, failed)
				require.EqualValues(t, -1, stored.Sequence, key)
			}
		}
	})
}

func TestEventsBehindTheTombstoneDoNotHideAnUnfinishedDeletion(t *testing.T) {
	storage := eventsrc.Memory()
	stream, accounts := newAccounts(withoutTruncation(storage), accountConfig{})
	mustDeposit(t, accounts, "7", 1500)
	require.ErrorIs(t, accounts.Delete(t.Context(), "7", withdrawAll), errStopped)
	require.NoError(t, errorOf(stream.Save(t.Context(), "7", stream.Insert(deposits(3)...))))

	isDeleted, err := accounts.IsDeleted(t.Context(), "7")
	require.NoError(t, err)
	require.True(t, isDeleted)
	requireDeleted(t, storage, "7", true)

	_, restarted := newAccounts(storage, accountConfig{})
	require.NoError(t, restarted.Delete(t.Context(), "7", withdrawAll))
	require.Equal(t, typesAfterDeletion, storedTypes(t, storage, "7")[:2])
}

func TestIsDeletedDoesNotReadWhatTheViewKnows(t *testing.T) {
	reads := 0
	storage := hookedStorage{eventsrc.Memory(), func(string) error {
		reads++
		return nil
	}}
	snapshots := eventsrc.MemorySnapshots()
	_, cached := newAccounts(storage, accountConfig{Snapshots: snapshots})
	_, restarted := newAccounts(storage, accountConfig{Snapshots: snapshots})
	mustDeposit(t, cached, "7", 20_000)

	for view, want := range map[accountView]int{cached: 2, restarted: 3} {
		reads = 0
		isDeleted, err := view.IsDeleted(t.Context(), "7")
		require.NoError(t, err)
		require.False(t, isDeleted)
		require.Equal(t, want, reads)
	}
}

func TestARivalDeletionKeepsTheClosingEvent(t *testing.T) {
	for _, allowTruncated := range []bool{false, true} {
		for requests, hasRun := 0, true; hasRun; requests++ {
			storage := eventsrc.Memory()
			cfg := accountConfig{AllowTruncated: allowTruncated}
			_, rival := newAccounts(storage, cfg)
			mustDeposit(t, rival, "7", 3)

			hasRun = false
			left := requests
			_, accounts := newAccounts(hookedStorage{storage, func(string) error {
				if left--; left != -1 {
					return nil
				}
				hasRun = true
				return rival.Delete(t.Context(), "7", withdrawAll)
			}}, cfg)

			require.NoError(t, accounts.Delete(t.Context(), "7", withdrawAll), requests)
			require.Equal(t, typesAfterDeletion, storedTypes(t, storage, "7"), requests)
		}
	}
}

func TestNoReplicaRevivesADeletedAggregate(t *testing.T) {
	onEachKindOfStorage(t, func(t *testing.T, storage eventsrc.Storage) {
		stream, early := newAccounts(storage, accountConfig{})
		require.NoError(t, errorOf(early.Get(t.Context(), "7")))
		_, accounts := newAccounts(storage, accountConfig{})
		mustDeposit(t, accounts, "7", 2)
		require.NoError(t, accounts.Delete(t.Context(), "7", withdrawAll))

		require.ErrorIs(t, errorOf(early.Update(t.Context(), "7", store(Opened{}))), eventsrc.ErrTruncated)
		require.ErrorAs(t, errorOf(stream.Save(t.Context(), "7", stream.IfSequence(-1, Opened{}))), new(*eventsrc.SequenceError))
		require.Equal(t, typesAfterDeletion, storedTypes(t, storage, "7"))
	})
}

func TestWhatReadersOfADeletedAggregateGet(t *testing.T) {
	onEachKindOfStorage(t, func(t *testing.T, storage eventsrc.Storage) {
		stream, accounts := newAccounts(storage, accountConfig{})
		_, reopening := newAccounts(storage, accountConfig{AllowTruncated: true})
		mustDeposit(t, accounts, "7", 2)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		expect := func(wantErr error, want ...int64) func([]int64, error) {
			return func(got []int64, err error) {
				assert.Equal(t, want, got)
				assert.ErrorIs(t, err, wantErr)
			}
		}
		cents := func(s eventsrc.State[Account]) int64 { return s.Value.Cents }
		go func() {
			expect(context.DeadlineExceeded, 2, 4)(numbersOf(stream.Follow(ctx, "7", eventstore.End), numberOfEvent))
		}()
		go func() { expect(eventsrc.ErrTruncated, 3)(numbersOf(accounts.Follow(ctx, "7", eventstore.End), cents)) }()
		go func() {
			expect(context.DeadlineExceeded, 3, 1)(numbersOf(reopening.Follow(ctx, "7", eventstore.End), cents))
		}()
		time.Sleep(time.Second)

		require.NoError(t, accounts.Delete(ctx, "7", closeWithADeposit))
		expect(nil, 2)(numbersOf(stream.Events(ctx, "7", eventstore.Start), numberOfEvent))
		expect(eventsrc.ErrTruncated)(numbersOf(accounts.History(ctx, "7", eventstore.Start), numberOfState))
		keeping := eventsrc.NewStream(storage, "account", accountEvents.Keep())
		expect(nil, 2)(numbersOf(keeping.Events(ctx, "7", eventstore.Start), numberOfEvent))

		mustDeposit(t, reopening, "7", 1)
		time.Sleep(2 * time.Minute)
	})
}

func TestAnAggregateThatWasDeletedBeforeAMoveStaysDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := func() eventsrc.Storage {
			return eventsrc.On(eventstoretest.Run(t, eventstoretest.InMemory()).Client(t))
		}
		to, from := server(), server()
		_, old := newAccounts(from, accountConfig{})
		_, stopping := newAccounts(withoutTruncation(from), accountConfig{})
		mustDeposit(t, old, "finished", 3)
		mustDeposit(t, old, "unfinished", 3)
		require.NoError(t, old.Delete(t.Context(), "finished", withdrawAll))
		require.ErrorIs(t, stopping.Delete(t.Context(), "unfinished", withdrawAll), errStopped)

		_, moving := newAccounts(eventsrc.Join(to, from), accountConfig{})
		require.NoError(t, moving.Delete(t.Context(), "finished", withdrawAll))
		require.NoError(t, moving.Delete(t.Context(), "unfinished", withdrawAll))
		require.NoError(t, copyAccounts(t, to, from))

		for _, key := range []string{"finished", "unfinished"} {
			require.Equal(t, typesAfterDeletion, storedTypes(t, to, key), key)
			requireDeleted(t, to, key, true)
		}
	})
}

// lateSnapshots calls a function while its first snapshot is on the way.
type lateSnapshots struct {
	eventsrc.SnapshotStorage
	meanwhile func()
}

func (s *lateSnapshots) Store(ctx context.Context, name string, snapshot eventsrc.Snapshot, keep int) error {
	meanwhile := s.meanwhile
	s.meanwhile = func() {}
	meanwhile()
	return s.SnapshotStorage.Store(ctx, name, snapshot, keep)
}

func TestASnapshotThatArrivesAfterTheDeletionIsRemoved(t *testing.T) {
	storage, snapshots := eventsrc.Memory(), eventsrc.MemorySnapshots()
	_, accounts := newAccounts(storage, accountConfig{Snapshots: snapshots})
	late := &lateSnapshots{snapshots, func() { require.NoError(t, accounts.Delete(t.Context(), "7", withdrawAll)) }}
	_, slow := newAccounts(storage, accountConfig{Snapshots: late, SnapshotEvery: 1})

	mustDeposit(t, slow, "7", 3)

	requireDeleted(t, storage, "7", true)
	stored, err := accounts.Get(t.Context(), "7", eventsrc.Stored())
	require.NoError(t, err)
	require.False(t, stored.Exists())
}

func TestAListenerThatWasStoppedGetsTheClosingEvent(t *testing.T) {
	for _, followed := range []string{"$ce-account", eventstore.AllStreams} {
		synctest.Test(t, func(t *testing.T) {
			client := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections()).Client(t)
			_, accounts := newAccounts(eventsrc.On(client), accountConfig{})
			mustDeposit(t, accounts, "7", 2)
			require.NoError(t, accounts.Delete(t.Context(), "7", withdrawAll))

			var last AccountEvent
			cfg := listener.Config{Stream: followed, Store: listener.MemoryStore()}
			l, err := listener.New(client, cfg, typed.Handler(accountEvents, func(_ context.Context, e accountEvent) error {
				last = e.Value
				return nil
			}))
			require.NoError(t, err)

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			require.NoError(t, l.Run(ctx), followed)
			require.Equal(t, Withdrawn{2}, last, followed)
		})
	}
}
