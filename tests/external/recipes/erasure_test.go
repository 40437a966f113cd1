package recipes

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// The read model of how-to/personal-data.md.

type (
	CustomerRegistered struct {
		Customer string
		Name     string `personal:"Customer"`
	}
	Forgotten struct{ Customer string }
)

var customerEvents = typed.NewRegistry[any](
	typed.JSON[CustomerRegistered]("customer-registered"),
	typed.JSON[Forgotten]("customer-forgotten"),
)

func onCustomerRegistered(_ context.Context, tx *pgxstore.Tx, e typed.Event[CustomerRegistered]) error {
	tx.Queue("INSERT INTO names VALUES ($1, $2)", e.Value.Customer, e.Value.Name)
	return nil
}

func onForgotten(_ context.Context, tx *pgxstore.Tx, e typed.Event[Forgotten]) error {
	tx.Queue("UPDATE names SET name = '' WHERE customer = $1", e.Value.Customer)
	return nil
}

func TestAnErasureReachesAModel(t *testing.T) {
	f := newFixture(t)
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	events := customerEvents.Personal(typed.StreamKeys(f.client, "person"))
	_, err := f.client.Append(ctx, "customer-7", eventstore.NoStream, events.Encode(CustomerRegistered{Customer: "7", Name: "Ann"}))
	require.NoError(t, err)

	directory := pgxstore.NewModel("directory", 1, `CREATE TABLE names (customer text PRIMARY KEY, name text)`).
		From(events, "customer", "erasure").On(onCustomerRegistered).On(onForgotten)
	build, err := directory.Open(ctx, f.client, f.pool, listener.Config{})
	require.NoError(t, err)
	follow(t, build.Listener)
	storedName := func() (name string) {
		require.NoError(t, build.Listener.CatchUp(ctx))
		require.NoError(t, build.QueryRow(ctx, "SELECT name FROM names").Scan(&name))
		return name
	}
	require.Equal(t, "Ann", storedName())

	require.NoError(t, events.Erase(ctx, "7", f.client, "erasure-7", Forgotten{Customer: "7"}))
	require.Empty(t, storedName())
}
