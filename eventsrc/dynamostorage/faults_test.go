package dynamostorage_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/dynamostorage"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func newEvents(count int) []eventstore.EventData {
	events := make([]eventstore.EventData, count)
	for i := range events {
		events[i] = eventstore.EventData{ID: uuid.New(), Type: "counted", JSON: true, Data: fmt.Appendf(nil, `{"n":%d}`, i)}
	}
	return events
}

// read returns the events that are left in a stream.
func read(t *testing.T, storage eventsrc.Storage, stream string) (events []*eventstore.Event) {
	t.Helper()
	for next := int64(0); ; {
		page, err := storage.ReadPage(t.Context(), stream, next, 1000)
		require.NoError(t, err)
		for _, e := range page.Events {
			events = append(events, e.Event)
		}
		if page.End {
			return events
		}
		next, _ = page.Next.Number()
	}
}

// requireEvents checks which events are left in a stream.
func requireEvents(t *testing.T, storage eventsrc.Storage, stream string, first int64, expected ...eventstore.EventData) {
	t.Helper()
	events := read(t, storage, stream)
	require.Len(t, events, len(expected))
	for i, e := range events {
		require.Equal(t, first+int64(i), e.Number)
		require.Equal(t, expected[i].ID, e.ID)
	}
}

// A connection that is lost once changes nothing, whether the server has handled the request or not.
func TestALostConnection(t *testing.T) {
	s := start(t)
	for name, f := range map[string]fault{"before the request": cutBefore, "after the request": cutAfter} {
		t.Run(name, func(t *testing.T) {
			storage, events := s.open(t), newEvents(6)
			lose := func(op string) {
				var lost atomic.Bool
				s.inject(func(each string) fault {
					if each == op && lost.CompareAndSwap(false, true) {
						return f
					}
					return none
				})
			}
			for i, expected := range []eventstore.ExpectedVersion{eventstore.NoStream, 1, eventstore.Any} {
				lose("PutItem")
				written, err := storage.Append(t.Context(), name, expected, events[2*i:2*i+2])
				require.NoError(t, err)
				require.Equal(t, eventstore.ExpectedVersion(2*i), written.First)
			}
			requireEvents(t, storage, name, 0, events...)

			lose("UpdateItem")
			changed := newEvents(1)[0]
			require.NoError(t, eventsrc.UnsafeRewrite(t.Context(), storage, *read(t, storage, name)[4], changed))
			lose("UpdateItem")
			require.NoError(t, storage.TruncateBefore(t.Context(), name, 3))
			lose("Query")
			requireEvents(t, storage, name, 3, events[3], changed, events[5])
		})
	}
}

// If all connections are lost, nobody knows whether the events were stored. The same append again finds it out.
func TestAppendsWithAnUnknownResult(t *testing.T) {
	s := start(t)
	for name, f := range map[string]fault{"before the request": cutBefore, "after the request": cutAfter} {
		t.Run(name, func(t *testing.T) {
			storage, events := s.open(t), newEvents(2)
			s.inject(func(op string) fault {
				if op == "PutItem" {
					return f
				}
				return none
			})
			_, err := storage.Append(t.Context(), name, eventstore.NoStream, events)
			require.Error(t, err)
			require.True(t, eventstore.MaybeApplied(err), err)
			s.inject(func(string) fault { return none })
			written, err := storage.Append(t.Context(), name, eventstore.NoStream, events)
			require.NoError(t, err)
			require.Equal(t, eventstore.WriteResult{First: 0, Last: 1}, written)
			requireEvents(t, storage, name, 0, events...)
		})
	}
	t.Run("a refused request", func(t *testing.T) {
		_, err := dynamostorage.New(s.client(t), "another-table").Append(t.Context(), "a", eventstore.NoStream, newEvents(1))
		require.ErrorContains(t, err, `"another-table"`)
		require.False(t, eventstore.MaybeApplied(err), err)
	})
}

// before runs a function before the next request with an operation.
func (s *server) before(op string, f func()) {
	var done atomic.Bool
	s.inject(func(each string) fault {
		if each == op && done.CompareAndSwap(false, true) {
			f()
		}
		return none
	})
}

// A writer stops between its read and its write. When it continues, the events after which it wants to write are deleted.
func TestALateWriter(t *testing.T) {
	s := start(t)
	storage, events := s.open(t), newEvents(4)
	_, err := storage.Append(t.Context(), "a", eventstore.NoStream, events[:1])
	require.NoError(t, err)
	s.before("PutItem", func() {
		for i := range 3 {
			if _, err := storage.Append(t.Context(), "a", eventstore.ExpectedVersion(i), events[i+1:i+2]); err != nil {
				t.Error(err)
			}
		}
		assert.NoError(t, storage.TruncateBefore(t.Context(), "a", 3))
	})
	_, err = s.open(t).Append(t.Context(), "a", 0, newEvents(1))
	require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
	requireEvents(t, storage, "a", 3, events[3])
}

// Two programs change an item at the same time, and both changes are kept. The new event has the id of the old one.
func TestRewritingAndTruncatingAnItem(t *testing.T) {
	s := start(t)
	storage, events := s.open(t), newEvents(3)
	_, err := storage.Append(t.Context(), "a", eventstore.NoStream, events)
	require.NoError(t, err)
	old, changed := *read(t, storage, "a")[2], events[2]
	changed.Data = []byte(`{"n":"erased"}`)
	s.before("UpdateItem", func() { assert.NoError(t, storage.TruncateBefore(t.Context(), "a", 1)) })
	require.NoError(t, eventsrc.UnsafeRewrite(t.Context(), s.open(t), old, changed))
	requireEvents(t, storage, "a", 1, events[1], changed)
	require.Equal(t, changed.Data, read(t, storage, "a")[1].Data)

	old = *read(t, storage, "a")[0]
	s.before("UpdateItem", func() { assert.NoError(t, eventsrc.UnsafeRewrite(t.Context(), storage, old, newEvents(1)[0])) })
	require.NoError(t, storage.TruncateBefore(t.Context(), "a", 2))
	requireEvents(t, storage, "a", 2, changed)
}

func TestReadsSkipDeletedEvents(t *testing.T) {
	s := start(t)
	storage, events := s.open(t), newEvents(30)
	for i := range events {
		_, err := storage.Append(t.Context(), "a", eventstore.ExpectedVersion(i-1), events[i:i+1])
		require.NoError(t, err)
	}
	var requests atomic.Int32
	s.inject(func(string) fault {
		if requests.Add(1) == 3 { // the read has only the event 0 yet
			assert.NoError(t, storage.TruncateBefore(t.Context(), "a", 20))
		}
		return none
	})
	page, err := s.open(t).ReadPage(t.Context(), "a", 0, 5)
	require.NoError(t, err)
	require.Len(t, page.Events, 5)
	require.Equal(t, int64(20), page.Events[0].Event.Number)
	page, err = storage.ReadPage(t.Context(), "a", 7, 1)
	require.NoError(t, err)
	require.Len(t, page.Events, 1)
	require.Equal(t, int64(20), page.Events[0].Event.Number)
	require.Equal(t, int64(29), page.Last)
	requireEvents(t, storage, "a", 20, events[20:]...)
}

// Several writers use a stream while connections are lost and the server is killed. Each append is stored once, and in
// one piece.
func TestWritersUnderFire(t *testing.T) {
	s := startOwn(t)
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	var mu sync.Mutex
	rnd := rand.New(rand.NewPCG(seed, 0))
	s.inject(func(string) fault {
		mu.Lock()
		defer mu.Unlock()
		if rnd.IntN(4) > 0 {
			return none
		}
		return []fault{cutBefore, cutAfter}[rnd.IntN(2)]
	})
	const writers = 3
	appends, restarts := testenv.ByLane(5, 15), testenv.ByLane(1, 3)
	var running sync.WaitGroup
	var stored atomic.Int32
	results := make([]map[int64][]eventstore.EventData, writers)
	for i := range results {
		storage, result := s.open(t), make(map[int64][]eventstore.EventData)
		results[i] = result
		running.Go(func() {
			last := eventstore.NoStream
			for len(result) < appends && t.Context().Err() == nil {
				events := newEvents(2)
				written, err := storage.Append(t.Context(), "a", last, events)
				for err != nil && !errors.Is(err, eventstore.ErrWrongExpectedVersion) && t.Context().Err() == nil {
					written, err = storage.Append(t.Context(), "a", last, events)
				}
				if err == nil {
					result[int64(written.First)] = events
					last = written.Last
					stored.Add(1)
				} else if page, err := storage.ReadPage(t.Context(), "a", 0, 1); err == nil {
					last = page.Version()
				}
			}
		})
	}
	for kills := range restarts {
		for int(stored.Load()) < (kills+1)*writers*appends/5 && t.Context().Err() == nil {
			_, _ = s.open(t).ReadPage(t.Context(), "a", 0, 1)
		}
		s.restart(t)
	}
	running.Wait()
	s.inject(func(string) fault { return none })
	all := read(t, s.open(t), "a")
	require.Len(t, all, 2*writers*appends)
	for _, result := range results {
		for first, events := range result {
			require.Equal(t, events[0].ID, all[first].ID)
			require.Equal(t, events[1].ID, all[first+1].ID)
		}
	}
}
