package eventsrc_test

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/typed"
)

// basket counts items, and each event is the name of one.
type basket map[string]int

var itemEvents = typed.NewRegistry[string](typed.JSON[string]("added"))

// addInPlace changes its argument only for a pen, so that a test can choose which call is the first to do so.
func addInPlace(b basket, e typed.Event[string]) basket {
	if e.Value != "pen" || b == nil {
		return addToCopy(b, e)
	}
	b[e.Value]++
	return b
}

func addToCopy(b basket, e typed.Event[string]) basket {
	next := basket{}
	maps.Copy(next, b)
	next[e.Value]++
	return next
}

func addItem(item string) func(basket) ([]string, error) {
	return func(basket) ([]string, error) { return []string{item}, nil }
}

// baskets is one process with a view that changes its values in place. It has cached the key 7, with one book.
type baskets struct {
	*eventsrc.View[string, basket]
	t       *testing.T
	storage eventsrc.Storage
	stream  *eventsrc.Stream[string]
	log     *locked.Text
}

func newBaskets(t *testing.T, storage eventsrc.Storage, cfg eventsrc.ViewConfig[string, basket]) *baskets {
	b := &baskets{t: t, storage: storage, stream: eventsrc.NewStream(storage, "basket", itemEvents), log: new(locked.Text)}
	cfg.Evolve, cfg.Logger = addInPlace, slog.New(slog.NewTextHandler(b.log, nil))
	b.View = eventsrc.NewView(b.stream, cfg)
	_, err := b.Update(t.Context(), "7", addItem("book"))
	require.NoError(t, err)
	_, err = b.Get(t.Context(), "7")
	require.NoError(t, err)
	require.Empty(t, b.log.String())
	return b
}

// addElsewhere appends as another process.
func (b *baskets) addElsewhere(items ...string) {
	other := eventsrc.NewStream(b.storage, "basket", itemEvents)
	_, err := other.Save(b.t.Context(), "7", other.Insert(items...))
	require.NoError(b.t, err)
}

// isExact checks that a state has counted each event once.
func (b *baskets) isExact(s eventsrc.State[basket], err error) {
	b.t.Helper()
	if assert.NoError(b.t, err) {
		assert.EqualValues(b.t, s.Sequence+1, s.Value["pen"]+s.Value["book"], "%v after event %d", s.Value, s.Sequence)
	}
}

func TestAnEvolveInPlaceIsExact(t *testing.T) {
	calls := map[string]func(*baskets){
		"Update": func(b *baskets) { b.isExact(b.Update(b.t.Context(), "7", addItem("pen"))) },
		"Update with a conflict": func(b *baskets) {
			b.addElsewhere("pen")
			b.isExact(b.Update(b.t.Context(), "7", addItem("pen")))
		},
		"a repeated Update": func(b *baskets) {
			id := eventsrc.RequestID(fmt.Sprint(time.Now()))
			b.isExact(b.Update(b.t.Context(), "7", addItem("pen"), id))
			b.addElsewhere("pen")
			b.isExact(b.Update(b.t.Context(), "7", addItem("pen"), id))
		},
		"a rejected Save": func(b *baskets) {
			_, err := b.stream.Save(b.t.Context(), "7", b.stream.Insert("pen"), b.If("7", func(basket) error { return errors.New("no") }))
			require.ErrorAs(b.t, err, new(*eventsrc.RejectedError))
		},
		"Transact": func(b *baskets) {
			_, err := eventsrc.Transact(b.t.Context(), b.storage, func(tx *eventsrc.Tx) error {
				b.Emit(tx, "7", "pen")
				b.isExact(b.Read(tx, "7"))
				return nil
			})
			require.NoError(b.t, err)
		},
		"Get": func(b *baskets) {
			b.addElsewhere("pen")
			b.isExact(b.Get(b.t.Context(), "7"))
		},
		"At": func(b *baskets) {
			b.addElsewhere("pen", "pen")
			b.isExact(b.At(b.t.Context(), "7", 1))
			b.isExact(b.At(b.t.Context(), "7", 0))
		},
		"History": func(b *baskets) {
			b.addElsewhere("pen", "pen")
			for s, err := range b.History(b.t.Context(), "7", eventstore.After(0)) {
				b.isExact(s, err)
			}
		},
	}
	for name, first := range calls {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBaskets(t, eventsrc.Memory(), eventsrc.ViewConfig[string, basket]{Snapshots: eventsrc.MemorySnapshots(), SnapshotEvery: 3})
				first(b)
				for _, later := range calls {
					time.Sleep(time.Second)
					earlier, err := b.Get(t.Context(), "7")
					later(b)
					b.isExact(earlier, err)
				}
				require.Empty(t, b.log.String())
				snapshot, err := b.Get(t.Context(), "7", eventsrc.Stored())
				b.isExact(snapshot, err)
				require.Greater(t, snapshot.Sequence, int64(6), "snapshots go on")
			})
		})
	}
}

func TestCallersOfAnEvolveInPlaceShareNoValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBaskets(t, eventsrc.Memory(), eventsrc.ViewConfig[string, basket]{})
		b.isExact(b.Update(t.Context(), "7", addItem("pen")))
		states := make([]eventsrc.State[basket], 24)
		var callers sync.WaitGroup
		for i := range states {
			callers.Go(func() {
				_, saveErr := b.stream.Save(t.Context(), "7", b.stream.Insert("pen")) // so that some rounds begin without the view
				var err error
				states[i], err = b.Update(t.Context(), "7", func(basket) ([]string, error) {
					time.Sleep(time.Microsecond) // so that the others queue up
					return []string{"pen"}, nil
				})
				assert.NoError(t, errors.Join(saveErr, err))
			})
		}
		callers.Wait()
		for _, s := range states {
			b.isExact(s, nil)
		}
	})
}

// Both calls of Follow begin with the value in the cache.
func TestAnOpenFollowSurvivesAnEvolveInPlace(t *testing.T) {
	for _, isOwnWrite := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			const pens = 3
			b := newBaskets(t, eventsrc.Memory(), eventsrc.ViewConfig[string, basket]{})
			var followers sync.WaitGroup
			for range 2 {
				followers.Go(func() {
					for s, err := range b.Follow(t.Context(), "7", eventstore.After(0)) {
						b.isExact(s, err)
						if s.Sequence == pens {
							return
						}
					}
				})
			}
			for range pens {
				synctest.Wait()
				if !isOwnWrite {
					b.addElsewhere("pen")
					continue
				}
				s, err := b.Update(t.Context(), "7", addItem("pen"))
				synctest.Wait()
				b.isExact(s, err)
			}
			followers.Wait()
		})
	}
}

func TestAnEvolveStateInPlaceIsExactForEachKey(t *testing.T) {
	var log locked.Text
	view := eventsrc.NewView(eventsrc.NewStream(eventsrc.Memory(), "basket", itemEvents), eventsrc.ViewConfig[string, *int]{
		EvolveState: func(_ string, s eventsrc.State[*int], _ typed.Event[string]) eventsrc.State[*int] {
			if s.Value == nil {
				s.Value = new(int)
			}
			*s.Value++
			return s.With(s.Value)
		},
		StreamKey: func(string) string { return "all" },
		Keys:      func(e typed.Event[string]) []string { return []string{e.Value} },
		Logger:    slog.New(slog.NewTextHandler(&log, nil)),
	})
	for i := range 150 {
		s, err := view.Update(t.Context(), "pen", func(*int) ([]string, error) { return []string{"pen", "book"}, nil })
		require.NoError(t, err)
		require.Equal(t, i+1, *s.Value)
	}
	require.Empty(t, log.String())
}

func TestGivenChecksEveryCallOfEvolve(t *testing.T) {
	view := eventsrc.NewView(eventsrc.NewStream(eventsrc.Memory(), "basket", itemEvents), eventsrc.ViewConfig[string, basket]{
		Evolve: addInPlace, Immutable: true,
	})
	decide := func(eventsrc.State[basket]) ([]string, error) { return nil, errors.New("rejected") }
	past := strings.Fields(strings.Repeat("book ", 900))
	_, err := view.Given(t.Context(), "7", past, decide)
	require.EqualError(t, err, "rejected")
	_, err = view.Given(t.Context(), "7", append(past, "pen"), decide)
	require.ErrorContains(t, err, "the value is not Immutable")
}

// BenchmarkLoad builds a value from its events in a new view, so the checks of Evolve count.
func BenchmarkLoad(b *testing.B) {
	storage := eventsrc.Memory()
	stream := eventsrc.NewStream(storage, "basket", itemEvents)
	_, err := stream.Save(b.Context(), "7", stream.Insert(strings.Fields(strings.Repeat("book pen ink pad ", 5000))...))
	require.NoError(b, err)
	for b.Loop() {
		view := eventsrc.NewView(eventsrc.NewStream(storage, "basket", itemEvents), eventsrc.ViewConfig[string, basket]{Evolve: addToCopy})
		_, err := view.Get(b.Context(), "7")
		require.NoError(b, err)
	}
}

// The check misses this Evolve, because a new event gets a clipped slice, which Insert copies. A later run of events does move elements.
func TestAnInsertIntoASliceLeavesTheStateOfARepeatAlone(t *testing.T) {
	view := viewOfItems(eventsrc.Memory(), receiptConfig{Evolve: func(r receipt, e typed.Event[string]) receipt {
		return receipt{Items: slices.Insert(r.Items, 0, e.Value)}
	}})
	add := func(n int) []string {
		item := strconv.Itoa(n)
		s, err := view.Update(t.Context(), "7", func(receipt) ([]string, error) { return []string{item}, nil }, eventsrc.RequestID(item))
		require.NoError(t, err)
		return s.Value.Items
	}
	var first [][]string
	for n := range 1020 {
		first = append(first, slices.Clone(add(n)))
	}
	_, err := view.Get(t.Context(), "7")
	require.NoError(t, err)
	for n := 110; n < len(first); n += 100 {
		require.Equal(t, first[n], add(n))
	}
}
