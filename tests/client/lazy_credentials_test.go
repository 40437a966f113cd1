package client_test

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func TestAuthenticateWaitsForTheCredentialsOfALazyClient(t *testing.T) {
	whileDown(t, func(t *testing.T, srv *eventstoretest.Server, url string) {
		srv.Accept()
		require.NoError(t, connectLazily(t, srv, url, lateCredentials("admin", "changeit")).Authenticate(t.Context()))
		require.Error(t, connectLazily(t, srv, url, lateCredentials("", "")).Authenticate(t.Context()))
	})
}

func TestALazyClientHidesAHostThatMayBeAPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		c, err := eventstore.Connect(t.Context(), "tcp://admin:top@secret", eventstore.WithLazyConnect(),
			eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))),
			eventstore.WithDialer(func(context.Context, string, string) (net.Conn, error) {
				return nil, &net.DNSError{Name: "secret", Err: "no such host", IsNotFound: true}
			}))
		require.NoError(t, err)
		synctest.Wait()
		state := c.State()
		require.NoError(t, c.Close())
		require.Contains(t, log.String(), "was not found")
		require.NotContains(t, log.String()+state.String(), "secret")
	})
}
