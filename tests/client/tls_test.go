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
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

// The target and the options can say which certificates are trusted. The error for another certificate names the cause.
func TestTLS(t *testing.T) {
	keys, trust, file := certificate(t)
	srv, err := server.Start(server.Config{Secure: "127.0.0.1:0", TLS: keys})
	require.NoError(t, err)
	defer func() { require.NoError(t, srv.Close()) }()
	secure := strings.TrimPrefix(srv.SecureURL(), "tls://")
	plain := strings.TrimPrefix(srv.URL(), "tcp://")
	other := trust.Clone()
	other.ServerName = "node.other"
	tests := []struct {
		name, target string
		opts         []eventstore.Option
		says         []string // nil: it connects
	}{
		{name: "a configuration", target: "tcp://" + secure, opts: []eventstore.Option{eventstore.WithTLS(trust)}},
		{name: "a CA file", target: "tls://" + secure + "?tlsCA=" + file},
		{name: "a server name", target: "tls://" + secure + "?tlsServerName=example.com&tlsCA=" + file},
		{name: "a connection string", target: "ConnectTo=tcp://" + secure + ";UseSslConnection=true;ValidateServer=false"},
		{name: "no verification", target: "tcp://" + secure + "?tls=true&tlsInsecureSkipVerify=true"},
		{name: "a CA that is not trusted", target: "tls://" + secure, says: []string{secure, "not accepted for 127.0.0.1 (the certificate is for [example.com *.example.com 127.0.0.1", "set tlsCA or RootCAs"}},
		{name: "another name", target: "tls://" + secure, opts: []eventstore.Option{eventstore.WithTLS(other)}, says: []string{secure, "not accepted for node.other", "example.com", "connect by one of its names"}},
		{name: "TLS meets plain", target: "tls://" + plain, says: []string{plain, "the server does not use TLS on this port"}},
		{name: "plain meets TLS", target: "tcp://" + secure, says: []string{secure, "the server uses TLS on this port; use tls:// or WithTLS"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c, err := eventstore.Connect(t.Context(), tt.target, tt.opts...)
			if tt.says == nil {
				require.NoError(t, err)
				require.NoError(t, c.Ping(t.Context()))
				require.NoError(t, c.Close())
				return
			}
			require.ErrorIs(t, err, eventstore.ErrRefused)
			for _, says := range tt.says {
				require.ErrorContains(t, err, says)
			}
		})
	}
}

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

// The server accepts only clients with the user certificate: for gossip, for gRPC and for package admin.
func TestAUserCertificate(t *testing.T) {
	certificate, trusted := newCertificate(t)
	user, userPEM := newCertificate(t)
	key, err := x509.MarshalPKCS8PrivateKey(user.PrivateKey)
	require.NoError(t, err)
	file := func(content []byte) string {
		name := filepath.Join(t.TempDir(), "file")
		require.NoError(t, os.WriteFile(name, content, 0o600))
		return url.QueryEscape(name)
	}
	users := x509.NewCertPool()
	users.AppendCertsFromPEM(userPEM)
	network := memnet.New()
	dialer := eventstore.WithDialer(network.Dial)
	srv, err := server.Start(server.Config{Listen: network.Listen, Dialect: server.Dialect261(), NoAuth: true, TLS: &tls.Config{
		MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{*certificate}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: users,
	}})
	require.NoError(t, err)
	defer func() { require.NoError(t, srv.Close()) }()

	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
	node := hostOf(srv.HTTPURL()) + "?tlsServerName=localhost"
	login := "&userCertFile=" + file(append([]byte("\uFEFF"), userPEM...)) + "&userKeyFile=" + file(keyPEM)
	for _, target := range []string{
		"kurrentdb://" + node + login + "&tlsCAFile=" + file(trusted),
		"kurrentdb+discover://" + node + login + "&tlsCAFile=" + file(certificate.Certificate[0]),
		"kurrentdb://" + node + login + "&tlsVerifyCert=false",
	} {
		appendThrough(t, target, dialer)
		a, err := admin.New(target, dialer)
		require.NoError(t, err)
		require.NoError(t, a.Ping(t.Context()))
	}
	a, err := admin.New("kurrentdb://"+node+"&tlsVerifyCert=false", dialer)
	require.NoError(t, err)
	require.Error(t, a.Ping(t.Context()))
	_, err = eventstore.Connect(t.Context(), "kurrentdb://"+node+login, dialer)
	require.ErrorIs(t, err, eventstore.ErrRefused, "the certificate of the server is checked by default")

	for target, says := range map[string]string{
		"tls://" + node + login: "key userCertFile requires a gRPC connection string",
		"kurrentdb://" + node + "&userCertFile=" + file(trusted) + "&userKeyFile=" + file(keyPEM): "want a certificate and its key",
		"kurrentdb://" + node + "&tlsCAFile=" + file([]byte("\xff\xfe-\x00")):                     "contains no certificate in PEM format",
		"kurrentdb://" + node + "&tlsCAFile=" + file(make([]byte, 1<<20+1)):                       "is larger than 1048576 bytes",
	} {
		_, err := eventstore.Connect(t.Context(), target, dialer)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, says)
	}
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
