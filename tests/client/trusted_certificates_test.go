package client_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

// newCertificate returns a certificate for localhost that signs itself, also in PEM.
func newCertificate(t *testing.T) (*tls.Certificate, []byte) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	c := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"localhost"},
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	require.NoError(t, err)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// A server gets a new certificate, and the file that the target names as tlsCA changes with it. A client that runs
// reads the file again when it connects, over TCP and for gossip.
func TestTheFileOfTrustedCertificatesIsReadAgain(t *testing.T) {
	for _, scheme := range []string{"tls", "gossip"} {
		t.Run(scheme, func(t *testing.T) {
			certificate, trusted := newCertificate(t)
			var current atomic.Pointer[tls.Certificate]
			current.Store(certificate)
			file := filepath.Join(t.TempDir(), "ca.pem")
			require.NoError(t, os.WriteFile(file, trusted, 0o600))
			network := memnet.New()
			srv, err := server.Start(server.Config{Listen: network.Listen, Dialect: server.Dialect2310(), TLS: &tls.Config{
				MinVersion:     tls.VersionTLS12,
				GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return current.Load(), nil },
			}})
			require.NoError(t, err)
			defer func() { require.NoError(t, srv.Close()) }()
			address := strings.TrimPrefix(srv.URL(), "tls://")
			target := "tls://admin:changeit@" + address + "?tlsServerName=localhost&tlsCA=" + file
			if scheme == "gossip" {
				target = "gossip://admin:changeit@" + strings.TrimPrefix(srv.HTTPURL(), "https://") + "?tls=true&tlsServerName=localhost&tlsCA=" + file
			}
			var last atomic.Pointer[net.Conn]
			c, err := eventstore.Connect(t.Context(), target, eventstore.WithDialer(func(ctx context.Context, n, addr string) (net.Conn, error) {
				c, err := network.Dial(ctx, n, addr)
				if addr == address {
					last.Store(&c)
				}
				return c, err
			}))
			require.NoError(t, err)
			defer func() { require.NoError(t, c.Close()) }()

			certificate, trusted = newCertificate(t)
			require.NoError(t, os.WriteFile(file, trusted, 0o600))
			current.Store(certificate)
			require.NoError(t, (*last.Load()).Close())
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			require.NoError(t, c.Ping(ctx))
		})
	}
}

func TestAnEmptyFileOfTrustedCertificatesIsLoggedOnce(t *testing.T) {
	_, trusted := newCertificate(t)
	file := filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(file, trusted, 0o600))
	var log strings.Builder
	side, err := private.ParseHTTPSide("tls://node?tlsCA="+file, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	require.NoError(t, err)
	require.NoError(t, os.Truncate(file, 0))
	for range 2 {
		require.True(t, side.TLS.RootCAs.Equal(side.LoadTLS().RootCAs))
	}
	require.Regexp(t, `^.*WARN.*ca\.pem.*\n$`, log.String())
}
