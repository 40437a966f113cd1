package eventsrc_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

func TestARestoredValueKeepsThePointersOfItsDecoder(t *testing.T) {
	storage := eventsrc.Memory()
	cfg := eventsrc.ViewConfig[money, till]{Evolve: addSale, Snapshots: eventsrc.MemorySnapshots(), SnapshotEvery: 2}
	sell := func(till) ([]money, error) { return []money{euros(1), euros(1)}, nil }
	for round := range int64(3) {
		view := eventsrc.NewView(newSales(storage), cfg)
		s, err := view.Update(t.Context(), "7", sell)
		require.NoError(t, err)
		requireAndSpoil(t, 2*round+2, s.Value)
	}

	cfg.Evolve = nil
	cfg.EvolveState = func(string, eventsrc.State[till], typed.Event[money]) eventsrc.State[till] {
		panic("the snapshot was not used")
	}
	view := eventsrc.NewView(newSales(storage), cfg)
	for range 2 {
		s, err := view.Get(t.Context(), "7")
		require.NoError(t, err)
		requireAndSpoil(t, 6, s.Value)
	}
}

func TestACommandWhoseEventsMakeAClosureStoresNothing(t *testing.T) {
	for _, cfg := range []eventsrc.ViewConfig[money, *machine]{
		{Evolve: stepMachine},
		{Evolve: stepMachine, StreamKey: func(string) string { return "7" }, Keys: func(typed.Event[money]) []string { return []string{"7"} }},
	} {
		view := eventsrc.NewView(newSales(eventsrc.Memory()), cfg)
		_, err := view.Update(t.Context(), "7", func(*machine) ([]money, error) { return []money{euros(1), euros(1)}, nil })
		require.ErrorIs(t, err, eventstore.ErrArgument)

		s, err := view.Get(t.Context(), "7")
		require.NoError(t, err)
		require.EqualValues(t, -1, s.Sequence)
	}
}

func TestAValueMayKeepAMethodOfAnEventsIDOrTime(t *testing.T) {
	type receipt struct {
		id   func() string
		year func() int
	}
	var want receipt
	view := newSales(eventsrc.Memory()).View(func(_ receipt, e typed.Event[money]) receipt {
		want = receipt{e.Event.ID.String, e.Event.Created.Year}
		return want
	})

	s, err := view.Update(t.Context(), "7", func(receipt) ([]money, error) { return []money{euros(1)}, nil })
	require.NoError(t, err)
	require.Equal(t, want.id(), s.Value.id())
	require.Equal(t, s.Time.Year(), s.Value.year())
}
