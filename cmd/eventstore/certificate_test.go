package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/certs"
	"github.com/goeventstore/eventstore/server"
)

// writeCertificate writes a new certificate and its key, and returns the settings of a client that trusts only it.
func writeCertificate(t *testing.T, cert, key string) *tls.Config {
	t.Helper()
	certText, keyText := certs.New(t, "server")
	require.NoError(t, os.WriteFile(cert, certs.UTF16(certText), 0o600))               // as PowerShell saves it
	require.NoError(t, os.WriteFile(key, append([]byte("\uFEFF"), keyText...), 0o600)) // as some editors save it
	trusting := &tls.Config{RootCAs: x509.NewCertPool()}
	require.True(t, trusting.RootCAs.AppendCertsFromPEM(certText))
	return trusting
}

// Long-running programs serve a renewed certificate, and the previous one while the files are being replaced.
func TestCommandsServeARenewedCertificate(t *testing.T) {
	t.Parallel()
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	target := strings.Replace(srv.HTTPURL(), "http", "kurrentdb", 1) + "?tls=false"
	const serve, tcpURL = "serve --tcp 127.0.0.1:0 --http 127.0.0.1:0 --log off --dialect 23.10", `^tls://\S+$`
	for name, c := range map[string]struct{ args, pattern string }{
		"gateway":           {"gateway --listen 127.0.0.1:0 --connect " + target, tcpURL},
		"page":              {"page --listen 127.0.0.1:0 --connect " + target, pageURL},
		"serve over TCP":    {serve, tcpURL},
		"serve over HTTP":   {serve + " --cluster 1", `^https://\S+$`},
		"the page of serve": {serve + " --page 127.0.0.1:0", pageURL},
	} {
		t.Run(name, func(t *testing.T) {
			cert, key := filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem")
			old := writeCertificate(t, cert, key)
			address, err := url.Parse(runUntil(t, false, c.pattern, append(strings.Fields(c.args), "--tls-cert", cert, "--tls-key", key)...))
			require.NoError(t, err)
			handshake := func(trusting *tls.Config) {
				t.Helper()
				nc, err := (&tls.Dialer{Config: trusting}).DialContext(t.Context(), "tcp", address.Host)
				require.NoError(t, err)
				_ = nc.Close()
			}
			writeCertificate(t, cert, key+".new")
			handshake(old)
			renewed := writeCertificate(t, cert, key)
			handshake(renewed)
			if c.pattern == pageURL { // that of serve is also a client of the renewed certificate
				requirePage(t, address.String(), renewed)
			}
		})
	}
}

func TestThePageTrustsARenewedAuthority(t *testing.T) {
	t.Parallel()
	cert, key, ca := filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem"), filepath.Join(t.TempDir(), "ca.pem")
	renew := func() {
		writeCertificate(t, cert, key)
		text, err := os.ReadFile(cert)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(ca, text, 0o600))
	}
	renew()
	own, err := loadCertificate(cert, key, nil)
	require.NoError(t, err)
	srv, err := server.Start(server.Config{TLS: own, Dialect: server.Dialect2310()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	target := strings.Replace(srv.HTTPURL(), "https", "kurrentdb", 1) + "?tlsCAFile=" + url.QueryEscape(ca)
	address := runUntil(t, false, pageURL, "page", "--listen", "127.0.0.1:0", "--connect", target)

	require.NoError(t, os.Truncate(ca, 0))
	requirePage(t, address, nil)
	renew()
	requirePage(t, address, nil)
}

func TestAHalfFinishedRenewalIsLoggedOnce(t *testing.T) {
	cert, key := certificate(t)
	var out bytes.Buffer
	log := logger("text", &out, slog.LevelInfo)
	own, err := loadCertificate(cert, key, log)
	require.NoError(t, err)
	var r remote
	require.NoError(t, r.resolve("--connect", "tls://127.0.0.1?tlsCA="+url.QueryEscape(cert), ""))
	require.NoError(t, r.watchCAFile(log))

	require.NoError(t, os.Remove(cert))
	for range 3 {
		_, err := own.GetCertificate(nil)
		require.NoError(t, err)
		require.NotNil(t, r.loadTLS().RootCAs)
	}
	require.Regexp(t, `^.*WARN.*--tls-cert: .*cert\.pem.*\n.*WARN.*key tlsCA: .*cert\.pem.*\n$`, out.String())
}
