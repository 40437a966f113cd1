package examples_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// The code of reference/settings.md.

func connectAndPing(ctx context.Context, connectionString string) error {
	client, err := eventstore.Connect(ctx, connectionString)
	if err != nil {
		return err
	}
	defer client.Close()

	return client.Ping(ctx)
}

func TestAConnectionStringCarriesSettings(t *testing.T) {
	srv, err := server.Start(server.Config{HTTP: server.Off})
	require.NoError(t, err)
	defer srv.Close()

	require.NoError(t, connectAndPing(t.Context(), srv.AdminURL()+"?AUTHENTICATE=true&timeout=7500ms"))
	require.ErrorIs(t, connectAndPing(t.Context(), srv.AdminURL()+"?unknown=1"), eventstore.ErrArgument)
}
