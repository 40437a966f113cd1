package client_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
)

func TestATruncationStopsAtTheEndInEachDialect(t *testing.T) {
	for _, name := range server.DialectNames() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dialect, err := server.ParseDialect(name)
				require.NoError(t, err)
				dialect.TLS = false
				srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}))
				overGRPC, err := eventstore.Connect(t.Context(), strings.Replace(srv.HTTPURL(), "http", "kurrentdb", 1)+"?tls=false",
					eventstore.WithDialer(srv.Dial), eventstore.WithCredentials("admin", "changeit"))
				require.NoError(t, err)
				defer func() { require.NoError(t, overGRPC.Close()) }()

				for stream, c := range map[string]*eventstore.Client{"tcp": srv.Client(t), "grpc": overGRPC} {
					require.ErrorIs(t, c.TruncateBefore(t.Context(), stream, 1), eventstore.ErrStreamNotFound, stream)
					_, err = c.Append(t.Context(), stream, eventstore.NoStream, numbered(3))
					require.NoError(t, err)

					require.ErrorIs(t, c.TruncateBefore(t.Context(), stream, 4), eventstore.ErrArgument, stream)
					require.NoError(t, c.TruncateBefore(t.Context(), stream, 3))
					require.ErrorIs(t, c.TruncateBefore(t.Context(), stream, 4), eventstore.ErrArgument, "%s, all hidden", stream)

					_, err = c.Append(t.Context(), stream, 2, numbered(1))
					require.NoError(t, err)
					require.Equal(t, []int64{3}, visible(t, c, stream))
				}
			})
		})
	}
}
