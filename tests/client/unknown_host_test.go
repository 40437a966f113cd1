package client_test

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestAHostThatIsNotFoundIsNamedUnlessItMayBeAPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for target, want := range map[string]string{
			"tcp://admin:changeit@node:1113":       "connect to node:1113",
			"tcp://admin:changeit@node.example":    "connect to node.example:1113",
			"kurrentdb://node":                     "connect to node:2113",
			"kurrentdb://node1:2111,node2:2112":    "node2:2112",
			"tcp://admin:1234":                     `connect: the host "admin" was not found; if this is a user name, want tcp://user:password@host:1113`,
			"kurrentdb://admin:p@ssword?tls=false": "want kurrentdb://user:password@host:2113, with %40 for an @ in the password",
		} {
			err := connectBriefly(t, target, new(bytes.Buffer))
			require.ErrorContains(t, err, want)
			require.ErrorIs(t, err, context.DeadlineExceeded, target)
		}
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
