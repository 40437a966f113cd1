package examples_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// The code of programs/embedded-server.md.

func withServerInAProgram(ctx context.Context, run func(*eventstore.Client) error) error {
	srv, err := server.Start(server.Config{DB: "data", Projections: true})
	if err != nil {
		return err
	}
	defer srv.Close()
	client, err := eventstore.Connect(ctx, srv.AdminURL())
	if err != nil {
		return err
	}
	defer client.Close()

	return run(client)
}

func TestAServerInAProgramKeepsItsEvents(t *testing.T) {
	t.Chdir(t.TempDir())
	ctx := t.Context()
	placeOrder := func(client *eventstore.Client) error {
		_, err := client.AppendOne(ctx, "order-7", eventstore.NoStream, eventstore.JSONEvent("placed", 1))
		return err
	}

	require.NoError(t, withServerInAProgram(ctx, placeOrder))
	require.FileExists(t, "data/eventstore.db")
	require.ErrorIs(t, withServerInAProgram(ctx, placeOrder), eventstore.ErrWrongExpectedVersion)
}
