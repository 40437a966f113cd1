package eventsrc_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// The closing event stays readable, but its request ID ends with the aggregate, whether or not a process has cached it.
func TestEachLifeOfAnAggregateHasItsOwnRequestIDs(t *testing.T) {
	type changed struct{ Items int }
	storage := eventsrc.Memory()
	newProcess := func() *eventsrc.View[changed, int] {
		stream := eventsrc.NewStream(storage, "cart", typed.NewRegistry[changed](typed.JSON[changed]("changed")))
		return eventsrc.NewView(stream, eventsrc.ViewConfig[changed, int]{
			AllowTruncated: true,
			Evolve:         func(items int, e typed.Event[changed]) int { return items + e.Value.Items },
		})
	}
	add := func(int) ([]changed, error) { return []changed{{2}}, nil }
	empty := func(s eventsrc.State[int]) ([]changed, error) { return []changed{{-s.Value}}, nil }

	a, b := newProcess(), newProcess()
	for life, p := range [][2]*eventsrc.View[changed, int]{{a, a}, {a, a}, {a, b}, {a, b}, {b, a}, {newProcess(), newProcess()}} {
		for _, isRepeat := range []bool{false, true} {
			after, err := p[0].Update(t.Context(), "7", add, eventsrc.RequestID("add"))
			require.NoError(t, err)
			require.Equal(t, isRepeat, after.Repeated)
			require.Equal(t, 2, after.Value)
			require.EqualValues(t, 3*life, after.Sequence)
		}
		require.NoError(t, p[1].Delete(t.Context(), "7", empty, eventsrc.RequestID("close")))
	}
}
