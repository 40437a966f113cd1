package examples_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/certs"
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

func connectOverGRPCWithCA(ctx context.Context, addr string) (*eventstore.Client, error) {
	// gRPC. addr is the HTTP port, such as db.example:2113.
	client, err := eventstore.Connect(ctx, "kurrentdb://admin:changeit@"+addr+"?tlsCAFile=ca.pem")
	return client, err
}

func connectOverTCPWithCA(ctx context.Context, addr string) (*eventstore.Client, error) {
	// TCP. addr is the TCP port with TLS, such as db.example:1113.
	client, err := eventstore.Connect(ctx, "tls://admin:changeit@"+addr+"?tlsCA=ca.pem")
	return client, err
}

func connectWithCAInMemory(ctx context.Context, connectionString string, caPEM []byte) (*eventstore.Client, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(caPEM) {
		return nil, errors.New("the CA has no certificate in PEM format")
	}
	return eventstore.Connect(ctx, connectionString, eventstore.WithTLS(&tls.Config{RootCAs: roots}))
}

func TestAPrivateCAOverBothProtocols(t *testing.T) {
	caPEM, keyPEM := certs.New(t, "private CA")
	certificate, err := tls.X509KeyPair(caPEM, keyPEM)
	require.NoError(t, err)
	srv, err := server.Start(server.Config{Dialect: server.Dialect261(), TLS: &tls.Config{Certificates: []tls.Certificate{certificate}}})
	require.NoError(t, err)
	defer srv.Close()
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("ca.pem", caPEM, 0o600))

	ctx := t.Context()
	httpAddr, tcpAddr := strings.TrimPrefix(srv.HTTPURL(), "https://"), strings.TrimPrefix(srv.URL(), "tls://")
	works := func(client *eventstore.Client, err error) {
		t.Helper()
		require.NoError(t, err)
		defer client.Close()
		appendTypes(t, client, "order-7", "placed")
	}
	works(connectOverGRPCWithCA(ctx, httpAddr))
	works(connectOverTCPWithCA(ctx, tcpAddr))

	for _, withoutCA := range []string{"kurrentdb://admin:changeit@" + httpAddr, "tls://admin:changeit@" + tcpAddr} {
		works(connectWithCAInMemory(ctx, withoutCA, caPEM))
		require.ErrorIs(t, connectAndPing(ctx, withoutCA), eventstore.ErrRefused)
	}
}

func TestOptionsOverrideTheConnectionString(t *testing.T) {
	srv, err := server.Start(server.Config{HTTP: server.Off})
	require.NoError(t, err)
	defer srv.Close()
	ctx, connectionString := t.Context(), srv.AdminURL()
	connect := func(password string) error {
		client, err := eventstore.Connect(ctx, connectionString, eventstore.WithCredentials("admin", password))
		require.NoError(t, err)
		defer client.Close()
		return client.Authenticate(ctx)
	}

	require.NoError(t, connect("changeit"))
	require.ErrorIs(t, connect("an outdated password"), eventstore.ErrNotAuthenticated)
}
