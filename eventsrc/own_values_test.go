package eventsrc_test

import (
	"encoding/json"
	"log/slog"
	"maps"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

type currency struct{ code string }

var euro = &currency{"EUR"}

// money is decoded with the currency from a table.
type money struct {
	currency *currency
	cents    *big.Int
}

func euros(cents int64) money { return money{euro, big.NewInt(cents)} }

func (m money) MarshalJSON() ([]byte, error) { return json.Marshal(m.cents) }

func (m *money) UnmarshalJSON(data []byte) error {
	m.currency = euro
	return json.Unmarshal(data, &m.cents)
}

type till struct {
	Total money
	Sales map[int64]int
}

// addSale keeps the first event, and changes it in place afterwards.
func addSale(t till, e typed.Event[money]) till {
	if e.Value.currency != euro {
		return t
	}
	if t.Sales == nil {
		return till{e.Value, map[int64]int{1: 1}}
	}

	t.Total.cents.Add(t.Total.cents, e.Value.cents)
	t.Sales[1]++
	return t
}

// requireAndSpoil checks that a value has some sales of one cent, and then changes all of it.
func requireAndSpoil(t *testing.T, sales int64, value till) {
	t.Helper()
	if sales == 0 {
		require.Zero(t, value)
		return
	}

	require.Equal(t, till{euros(sales), map[int64]int{1: int(sales)}}, value)
	require.Same(t, euro, value.Total.currency)
	value.Total.cents.SetInt64(-1)
	value.Sales[1] = -1
}

func newSales(storage eventsrc.Storage) *eventsrc.Stream[money] {
	return eventsrc.NewStream(storage, "till", typed.NewRegistry[money](typed.JSON[money]("sold")))
}

func TestEveryCallGetsAValueOfItsOwn(t *testing.T) {
	clone := func(t till) till { return till{euros(t.Total.cents.Int64()), maps.Clone(t.Sales)} }
	for name, cfg := range map[string]eventsrc.ViewConfig[money, till]{
		"default": {Evolve: addSale},
		"Keys": {
			Evolve:    addSale,
			StreamKey: func(string) string { return "7" },
			Keys:      func(typed.Event[money]) []string { return []string{"6", "7", "8"} },
		},
		"Clone": {Evolve: addSale, Clone: clone},
	} {
		t.Run(name, func(t *testing.T) { spoilEveryValue(t, cfg) })
	}
}

func spoilEveryValue(t *testing.T, cfg eventsrc.ViewConfig[money, till]) {
	ctx := t.Context()
	storage := eventsrc.Memory()
	stream := newSales(storage)
	view := eventsrc.NewView(stream, cfg)
	spoil := func(s eventsrc.State[till], err error) {
		t.Helper()
		require.NoError(t, err)
		requireAndSpoil(t, s.Sequence+1, s.Value)
	}
	sell := func(s eventsrc.State[till]) ([]money, error) {
		spoil(s, nil)
		return []money{euros(1), euros(1)}, nil
	}

	calls := []func(){
		func() { spoil(view.UpdateState(ctx, "7", sell, eventsrc.RequestID("first"))) },
		func() { spoil(view.UpdateState(ctx, "7", sell)) },
		func() { spoil(view.Get(ctx, "7", eventsrc.AtLeast(0))) },
		func() { spoil(view.At(ctx, "7", 1)) },
		func() { spoil(view.AtTime(ctx, "7", time.Now().Add(time.Hour))) },
		func() { spoil(view.Refresh(ctx, "7")) },
		func() {
			require.NoError(t, errorOf(stream.Save(ctx, "7", view.Decide("7", sell), view.Decide("7", sell))))
		},
		func() {
			s, err := view.UpdateState(ctx, "7", func(s eventsrc.State[till]) ([]money, error) {
				spoil(s, nil)
				return nil, errFunds
			})
			require.ErrorIs(t, err, errFunds)
			spoil(s, nil)
		},
		func() {
			require.NoError(t, errorOf(eventsrc.Transact(ctx, storage, func(tx *eventsrc.Tx) error {
				spoil(view.Read(tx, "7"))
				view.Emit(tx, "7", euros(1))
				spoil(view.Read(tx, "7"))
				return nil
			})))
		},
		func() {
			for s, err := range view.History(ctx, "7", eventstore.Start) {
				spoil(s, err)
			}
		},
		func() {
			for s, err := range view.Follow(ctx, "7", eventstore.At(1)) {
				spoil(s, err)
				if s.Sequence == 4 {
					break
				}
			}
		},
		func() { require.NoError(t, errorOf(view.Given(ctx, "7", []money{euros(1), euros(1)}, sell))) },
	}
	for range 2 { // the second time, the request ID is a repeat
		for _, call := range calls {
			call()
			spoil(view.Get(ctx, "7"))
		}
	}
}

func TestEveryCallOfValuesGetsAValueOfItsOwn(t *testing.T) {
	values := eventsrc.NewValues[till](eventsrc.Memory(), "till")
	for sales := range int64(3) {
		change, err := values.Save(t.Context(), "7", func(now eventsrc.State[till]) eventsrc.Decision[till] {
			requireAndSpoil(t, sales, now.Value)
			return eventsrc.Put(till{euros(sales + 1), map[int64]int{1: int(sales + 1)}})(now)
		})
		require.NoError(t, err)
		requireAndSpoil(t, sales, change.Old.Value)
		requireAndSpoil(t, sales+1, change.New.Value)

		now, err := values.Get(t.Context(), "7")
		require.NoError(t, err)
		requireAndSpoil(t, sales+1, now.Value)
	}
}

func TestAValueWithoutPointersComparesThoseOfItsEvents(t *testing.T) {
	view := newSales(eventsrc.Memory()).View(func(isEuro []bool, e typed.Event[money]) []bool {
		return append(isEuro, e.Value.currency == euro)
	})
	s, err := view.Update(t.Context(), "7", func([]bool) ([]money, error) { return []money{euros(1)}, nil })
	require.NoError(t, err)
	require.Equal(t, []bool{true}, s.Value)
}

type machine struct {
	steps int
	step  func()
}

// stepMachine makes a closure at the second event.
func stepMachine(m *machine, _ typed.Event[money]) *machine {
	if m == nil {
		return new(machine)
	}
	m.step = func() { m.steps++ }
	m.step()
	return m
}

func TestAClosureThatEvolveHasMadeIsRefused(t *testing.T) {
	ctx := t.Context()
	storage := eventsrc.Memory()
	stream := newSales(storage)
	view := stream.View(stepMachine)
	require.NoError(t, errorOf(stream.Save(ctx, "7", stream.Insert(euros(1), euros(1), euros(1)))))
	decide := func(*machine) ([]money, error) { panic("the decision got a value") }

	var history []error
	for _, err := range view.History(ctx, "7", eventstore.At(1)) {
		history = append(history, err)
	}
	require.Len(t, history, 1)

	for call, err := range map[string]error{
		"History": history[0],
		"Get":     errorOf(view.Get(ctx, "7")),
		"Update":  errorOf(view.Update(ctx, "7", decide)),
		"Save":    errorOf(stream.Save(ctx, "7", view.If("7", func(m *machine) error { return errorOf(decide(m)) }))),
		"Transact": errorOf(eventsrc.Transact(ctx, storage, func(tx *eventsrc.Tx) error {
			_, _ = view.Read(tx, "7")
			return nil
		})),
	} {
		require.ErrorIs(t, err, eventstore.ErrArgument, call)
		require.ErrorContains(t, err, "func() in eventsrc_test.machine.step", call)
	}

	clone := func(m *machine) *machine { return &machine{steps: m.steps} }
	s, err := eventsrc.NewView(stream, eventsrc.ViewConfig[money, *machine]{Evolve: stepMachine, Clone: clone}).Get(ctx, "7")
	require.NoError(t, err)
	require.Equal(t, 2, s.Value.steps)
}

func TestCloneAndImmutableExcludeEachOther(t *testing.T) {
	cfg := eventsrc.ViewConfig[money, till]{Evolve: addSale, Immutable: true, Clone: func(t till) till { return t }}
	require.PanicsWithValue(t, `eventsrc: a view of "till": Clone and Immutable are both set: remove one of them`, func() {
		eventsrc.NewView(newSales(eventsrc.Memory()), cfg)
	})
}

func TestExpensiveCopiesAreLoggedOnce(t *testing.T) {
	for _, c := range []struct {
		entries     int
		isImmutable bool
		warnings    int
	}{{5000, false, 0}, {20_000, false, 1}, {20_000, true, 0}} {
		var log strings.Builder
		view := eventsrc.NewView(newSales(eventsrc.Memory()), eventsrc.ViewConfig[money, map[int]int]{
			Immutable: c.isImmutable,
			Logger:    slog.New(slog.NewTextHandler(&log, nil)),
			Evolve: func(map[int]int, typed.Event[money]) map[int]int {
				m := make(map[int]int)
				for i := range c.entries {
					m[i] = i
				}
				return m
			},
		})

		for range 3 {
			require.NoError(t, errorOf(view.Update(t.Context(), "7", func(map[int]int) ([]money, error) { return []money{euros(1)}, nil })))
		}
		require.Equal(t, c.warnings, strings.Count(log.String(), "set ViewConfig.Clone or ViewConfig.Immutable"), c)
	}
}
