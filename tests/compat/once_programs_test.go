package compat

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// These programs use what commit 6d35b509 has added.

func TestAReactionThatIsRepeatedAfterARestart(t *testing.T) {
	type credited struct{ Cents int }
	storage := eventsrc.Memory()
	credit := func(int) ([]credited, error) { return []credited{{25}}, nil }
	var balances []int
	for _, id := range []string{"credit/1", "credit/2", "credit/1"} {
		stream := eventsrc.NewStream(storage, "account", typed.NewRegistry[credited](typed.JSON[credited]("credited")))
		accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[credited, int]{
			Evolve: func(cents int, e typed.Event[credited]) int { return cents + e.Value.Cents },
		})
		_, err := accounts.Update(t.Context(), "7", credit, eventsrc.Once(id))
		require.NoError(t, err)
		account, err := accounts.Get(t.Context(), "7")
		require.NoError(t, err)
		balances = append(balances, account.Value)
	}
	require.Equal(t, []int{25, 50, 50}, balances)
}
