package eventsrc_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func newEvents(count int) []eventstore.EventData {
	events := make([]eventstore.EventData, count)
	for i := range events {
		events[i] = eventstore.EventData{
			ID: uuid.New(), Type: "money-deposited", JSON: true, Data: fmt.Appendf(nil, `{"Cents":%d}`, i), Metadata: []byte(`{"by":"Eve"}`),
		}
	}
	return events
}

// storageWith returns a storage in memory whose stream account-7 has these events.
func storageWith(t *testing.T, events []eventstore.EventData) eventsrc.Storage {
	t.Helper()
	storage := eventsrc.Memory()
	if len(events) > 0 {
		_, err := storage.Append(t.Context(), "account-7", eventstore.NoStream, events)
		require.NoError(t, err)
	}
	return storage
}

// readPages reads the stream account-7 in pages. It checks the laws of all reads.
func readPages(t *testing.T, storage eventsrc.Storage, from int64, count int) []eventstore.EventData {
	t.Helper()
	var events []eventstore.EventData
	for next := from; ; {
		page, err := storage.ReadPage(t.Context(), "account-7", next, count)
		require.NoError(t, err)
		require.LessOrEqual(t, len(page.Events), count)
		for _, e := range page.Events {
			require.Equal(t, next, e.Event.Number, "the events are ascending, without gaps and duplicates")
			next++
			events = append(events, eventstore.EventData{
				ID: e.Event.ID, Type: e.Event.Type, JSON: e.Event.JSON, Data: e.Event.Data, Metadata: e.Event.Metadata,
			})
		}
		if page.End {
			require.Less(t, page.Last, next)
			return events
		}
		require.NotEmpty(t, page.Events)
		n, ok := page.Next.Number()
		require.True(t, ok)
		require.Equal(t, next, n)
		require.GreaterOrEqual(t, page.Last, next)
	}
}

func lastNumber(t *testing.T, storage eventsrc.Storage) int64 {
	t.Helper()
	page, err := storage.ReadPage(t.Context(), "account-7", 0, 1)
	require.NoError(t, err)
	return page.Last
}

// The storages have more or less of the same events, as after a move that was interrupted.
func TestReadsOfJoin(t *testing.T) {
	random := rand.New(rand.NewPCG(5, 6))
	for range 300 {
		events := newEvents(random.IntN(40))
		a, b, c := random.IntN(len(events)+1), random.IntN(len(events)+1), random.IntN(len(events)+1)
		sa, sb, sc := storageWith(t, events[:a]), storageWith(t, events[:b]), storageWith(t, events[:c])
		for _, test := range []struct {
			storage eventsrc.Storage
			want    int
		}{
			{eventsrc.Join(sa, sb), max(a, b)},
			{eventsrc.Join(eventsrc.Memory(), sb), b},
			{eventsrc.Join(sa, eventsrc.Memory()), a},
			{eventsrc.Join(sa, sa), a},
			{eventsrc.Join(eventsrc.Join(sa, sb), sc), max(a, b, c)},
			{eventsrc.Join(sa, eventsrc.Join(sb, sc)), max(a, b, c)},
		} {
			from, count := random.IntN(len(events)+2), 1+random.IntN(10)
			read := readPages(t, test.storage, int64(from), count)
			require.Len(t, read, max(0, test.want-from))
			if len(read) > 0 {
				require.Equal(t, events[from:test.want], read)
			}
			require.Equal(t, int64(test.want-1), lastNumber(t, test.storage))
		}
	}
}

func TestAppendsToJoin(t *testing.T) {
	random := rand.New(rand.NewPCG(7, 8))
	for range 300 {
		events := newEvents(40)
		a, b, c := random.IntN(20), random.IntN(20), random.IntN(20)
		last := max(a, b, c)
		end := last + 1 + random.IntN(5)
		expected := eventstore.ExpectedVersion(last - 1)
		if random.IntN(2) == 0 {
			expected = eventstore.Any
		}
		for _, join := range []func(a, b, c eventsrc.Storage) eventsrc.Storage{
			func(a, b, c eventsrc.Storage) eventsrc.Storage { return eventsrc.Join(eventsrc.Join(a, b), c) },
			func(a, b, c eventsrc.Storage) eventsrc.Storage { return eventsrc.Join(a, eventsrc.Join(b, c)) },
			func(a, b, c eventsrc.Storage) eventsrc.Storage {
				return eventsrc.Join(eventsrc.Join(a, a), eventsrc.Join(b, eventsrc.Join(c, b)))
			},
		} {
			sa, sb, sc := storageWith(t, events[:a]), storageWith(t, events[:b]), storageWith(t, events[:c])
			joined := join(sa, sb, sc)
			_, err := joined.Append(t.Context(), "account-7", eventstore.ExpectedVersion(last), events[last:end])
			require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
			written, err := joined.Append(t.Context(), "account-7", expected, events[last:end])
			require.NoError(t, err)
			require.Equal(t, eventstore.ExpectedVersion(last), written.First)
			require.Equal(t, eventstore.ExpectedVersion(end-1), written.Last)
			require.Equal(t, events[:end], readPages(t, joined, 0, 7))
			require.Equal(t, events[:end], readPages(t, sa, 0, 7), "the new storage has all events")
			require.Len(t, readPages(t, sb, 0, 7), b)
			require.Len(t, readPages(t, sc, 0, 7), c)
		}
	}
}

func TestProgramsMoveToANewStorageWhileTheyRun(t *testing.T) {
	onEachStorage(t, func(t *testing.T, next eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		if strings.HasSuffix(t.Name(), "/server") { // of two equal appends, one waits for a timeout of the server
			testenv.FullLaneOnly(t)
		}
		const programs, updates = 4, 10
		events := newEvents(1200) // several pages
		old := storageWith(t, events)
		var running sync.WaitGroup
		errs := make([]error, programs)
		for i := range programs {
			running.Go(func() {
				_, accounts := newAccounts(eventsrc.Join(next, old), accountConfig{})
				for range updates {
					_, err := accounts.Update(t.Context(), "7", withdraw(1))
					errs[i] = errors.Join(errs[i], err)
				}
			})
		}
		running.Wait()
		require.NoError(t, errors.Join(errs...))
		require.Equal(t, events, readPages(t, old, 0, 100), "the old storage does not change")
		moved := readPages(t, next, 0, 1000)
		require.Len(t, moved, len(events)+programs*updates)
		for i, e := range events {
			require.Equal(t, e.ID, moved[i].ID)
			require.JSONEq(t, string(e.Data), string(moved[i].Data))
			require.JSONEq(t, string(e.Metadata), string(moved[i].Metadata))
		}
		_, accounts := newAccounts(next, accountConfig{}) // now without the old storage
		now, err := accounts.Get(t.Context(), "7")
		require.NoError(t, err)
		require.Equal(t, int64(1200*1199/2-programs*updates), now.Value.Cents)
	})
}

// The program crashes before each append to the new storage: while it copies, and between copying and appending.
func TestACrashDuringAMove(t *testing.T) {
	errCrash := errors.New("crash")
	onEachStorage(t, func(t *testing.T, next eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		events := newEvents(1200)
		old := storageWith(t, events)
		appends, crashes := 0, 0
		for done := false; !done; crashes++ {
			allowed := 1
			fragile := &spy{Storage: next, beforeAppend: func(context.Context, string) error {
				if appends++; allowed == 0 {
					return errCrash
				}
				allowed--
				return nil
			}}
			joined := eventsrc.Join(fragile, old)
			stream, accounts := newAccounts(joined, accountConfig{})
			now, err := accounts.Get(t.Context(), "7")
			require.NoError(t, err)
			require.Equal(t, int64(1200*1199/2), now.Value.Cents)
			require.Equal(t, int64(1199), now.Sequence)
			result, err := stream.Save(t.Context(), "7", stream.IfSequence(1199, Deposited{5}))
			if done = err == nil; done {
				require.Equal(t, int64(1200), result.Sequence)
			} else {
				require.ErrorIs(t, err, errCrash)
			}
		}
		require.Greater(t, crashes, 2)
		require.Len(t, readPages(t, next, 0, 1000), 1201)
	})
}

func TestFollowOfJoin(t *testing.T) {
	onEachStorage(t, func(t *testing.T, next eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		for _, from := range []int64{0, 3, 4, 7} {
			t.Run(fmt.Sprint(from), func(t *testing.T) {
				name := fmt.Sprintf("account-follow%d", from)
				old := eventsrc.Memory()
				events := newEvents(10)
				_, err := old.Append(t.Context(), name, eventstore.NoStream, events[:4])
				require.NoError(t, err)
				joined := eventsrc.Join(next, old)
				written := make(chan error, 1)
				write := sync.OnceFunc(func() { // when the first events have arrived, or at once if there are none
					go func() {
						_, err := joined.Append(t.Context(), name, 3, events[4:7])
						if err == nil {
							_, err = joined.Append(t.Context(), name, 6, events[7:])
						}
						written <- err
					}()
				})
				if from > 3 {
					write()
				}
				number := from
				for e, err := range joined.Follow(t.Context(), name, from) {
					require.NoError(t, err)
					require.Equal(t, number, e.Event.Number)
					require.Equal(t, events[number].ID, e.Event.ID)
					if number == 3 {
						write()
					}
					if number++; number == 10 {
						break
					}
				}
				require.NoError(t, <-written)
			})
		}
	})
}

func TestJoinNeedsTheFirstEventsOfTheOldStorage(t *testing.T) {
	old, next := storageWith(t, newEvents(5)), eventsrc.Memory()
	require.NoError(t, old.TruncateBefore(t.Context(), "account-7", 2))
	joined := eventsrc.Join(next, old)
	_, err := joined.Append(t.Context(), "account-7", 4, newEvents(1))
	require.ErrorIs(t, err, eventsrc.ErrTruncated)
	require.Equal(t, int64(-1), lastNumber(t, next))
	require.Equal(t, int64(4), lastNumber(t, joined))
}

func TestJoinOfNothing(t *testing.T) {
	require.Panics(t, func() { eventsrc.Join(nil, eventsrc.Memory()) })
	require.Panics(t, func() { eventsrc.Join(eventsrc.Memory(), nil) })
}

func TestTruncateAJoin(t *testing.T) {
	onEachStorage(t, func(t *testing.T, next eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		joined := eventsrc.Join(next, storageWith(t, newEvents(5)))
		require.NoError(t, joined.TruncateBefore(t.Context(), "account-7", 3))
		page, err := joined.ReadPage(t.Context(), "account-7", 0, 10)
		require.NoError(t, err)
		require.Len(t, page.Events, 2, "the old storage still has the others, but they are deleted")
		require.Equal(t, int64(3), page.Events[0].Event.Number)
		require.True(t, page.End)
		require.Equal(t, int64(4), page.Last)
	})
}
