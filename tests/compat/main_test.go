package compat

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// connect starts an embedded server and connects to it. Both end with the test.
func connect(t *testing.T, opts ...eventstore.Option) (*server.Server, *eventstore.Client) {
	t.Helper()
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	return srv, connectTo(t, srv, opts...)
}

func connectTo(t *testing.T, srv *server.Server, opts ...eventstore.Option) *eventstore.Client {
	t.Helper()
	client, err := eventstore.Connect(t.Context(), srv.URL(), append([]eventstore.Option{eventstore.WithCredentials("admin", "changeit")}, opts...)...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	return client
}

// withoutTLS returns the dialect with this name, for a server that has no certificate.
func withoutTLS(t *testing.T, name string) server.Dialect {
	t.Helper()
	dialect, err := server.ParseDialect(name)
	require.NoError(t, err)
	dialect.TLS = false
	return dialect
}

// write appends one event of each type.
func write(ctx context.Context, t *testing.T, c *eventstore.Client, stream string, types ...string) {
	t.Helper()
	for _, eventType := range types {
		_, err := c.Append(ctx, stream, eventstore.Any, []eventstore.EventData{{Type: eventType}})
		require.NoError(t, err)
	}
}
