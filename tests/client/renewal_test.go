package client_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/subscription"
)

// issue writes a new certificate and its key to a file.
func issue(t *testing.T, file string, expiry time.Time) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	template := &x509.Certificate{NotBefore: time.Now(), NotAfter: expiry}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)

	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	require.NoError(t, os.WriteFile(file, text, 0o600))
}

func TestARenewedUserCertificateReplacesTheConnectionOnceItWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "user.pem")
		expiry := time.Now().Add(time.Hour)
		issue(t, file, expiry)
		own, err := tls.LoadX509KeyPair(file, file)
		require.NoError(t, err)

		var trustsRenewed, hasRenewed atomic.Bool
		front := &tls.Config{Certificates: []tls.Certificate{own}, NextProtos: []string{"h2"}, ClientAuth: tls.RequireAnyClientCert}
		front.VerifyConnection = func(s tls.ConnectionState) error {
			isRenewed := s.PeerCertificates[0].NotAfter.After(expiry)
			if isRenewed && !trustsRenewed.Load() {
				return errors.New("unknown issuer")
			}
			hasRenewed.Store(isRenewed)
			return nil
		}
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Dev())
		proxy := grpcproxy.Start(t, srv.Dial, path.Base(srv.HTTPURL()), grpcproxy.Limits{})
		dial := func(context.Context, string, string) (net.Conn, error) {
			client, served := memnet.Pipe()
			proxy.Serve(tls.Server(served, front))
			return client, nil
		}

		files := url.Values{"userCertFile": {file}, "userKeyFile": {file}}
		c, err := eventstore.Connect(t.Context(), "kurrentdb://node?tlsVerifyCert=false&"+files.Encode(), eventstore.WithDialer(dial))
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		sub, err := subscription.Open(t.Context(), c, subscription.Config{Stream: "s"})
		require.NoError(t, err)
		defer func() { require.NoError(t, sub.Close()) }()
		requireWorks := func(number int64) {
			_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
			require.NoError(t, err)
			e, err := sub.Recv(t.Context())
			require.NoError(t, err)
			require.Equal(t, number, e.Event.Number)
		}

		issue(t, file, expiry.Add(time.Hour))
		time.Sleep(time.Until(expiry) - 30*time.Second)
		requireWorks(0)
		require.False(t, hasRenewed.Load())

		trustsRenewed.Store(true)
		time.Sleep(20 * time.Second)
		requireWorks(1)
		require.True(t, hasRenewed.Load())
		require.Equal(t, 1, proxy.Connections(), "the old connection is closed")
	})
}
