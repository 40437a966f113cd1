package compat

import (
	"maps"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// These programs use what commit 59d9baf9 has added.

func TestAViewThatChangesItsStateInPlace(t *testing.T) {
	type added struct{ Item string }
	type cart = map[string]int
	stream := eventsrc.NewStream(eventsrc.Memory(), "cart", typed.NewRegistry[added](typed.JSON[added]("added")))
	carts := eventsrc.NewView(stream, eventsrc.ViewConfig[added, cart]{
		Clone: maps.Clone[cart],
		Evolve: func(c cart, e typed.Event[added]) cart {
			if c == nil {
				c = cart{}
			}
			c[e.Value.Item]++
			return c
		},
	})
	addTea := func(cart) ([]added, error) { return []added{{"tea"}}, nil }
	first, err := carts.Update(t.Context(), "7", addTea)
	require.NoError(t, err)
	second, err := carts.Update(t.Context(), "7", addTea)
	require.NoError(t, err)
	require.Equal(t, cart{"tea": 1}, first.Value)
	require.Equal(t, cart{"tea": 2}, second.Value)
}
