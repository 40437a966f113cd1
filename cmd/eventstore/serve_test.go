package main

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/alecthomas/kong"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/server"
)

// certificate writes the certificate and the key of package httptest to files. The certificate is for 127.0.0.1.
func certificate(t *testing.T) (cert, key string) {
	t.Helper()
	web := httptest.NewTLSServer(http.NotFoundHandler())
	defer web.Close()
	pair := web.TLS.Certificates[0]
	der, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	require.NoError(t, err)
	cert, key = filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem")
	require.NoError(t, os.WriteFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}), 0o600))
	require.NoError(t, os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))
	return cert, key
}

// connect returns a client for a URL that a server has printed.
func connect(t *testing.T, printed, query string) *eventstore.Client {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := eventstore.Connect(ctx, strings.Replace(printed, "://", "://admin:changeit@", 1)+query)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

func TestServeWithTLS(t *testing.T) {
	t.Parallel()
	cert, key := certificate(t)
	args := []string{"--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--tls-cert", cert, "--tls-key", key}
	trust := "?tlsCA=" + url.QueryEscape(cert)
	t.Run("a port for TLS", func(t *testing.T) {
		p := start(t, append(args, "--secure", "127.0.0.1:0")...)
		require.True(t, p.lines.Scan())
		require.Regexp(t, `^tls://127\.0\.0\.1:\d+$`, p.lines.Text())
		require.NoError(t, connect(t, p.lines.Text(), trust).Ping(t.Context()))
		require.NoError(t, connect(t, p.tcp, "").Ping(t.Context()))
		require.Contains(t, pinged(t, p.http), "successfully")
	})
	t.Run("all ports of the dialect", func(t *testing.T) {
		p := start(t, append(args, "--dialect", "20.10")...)
		require.Regexp(t, `^tls://`, p.tcp)
		require.Regexp(t, `^https://`, p.http)
		require.NoError(t, connect(t, p.tcp, trust).Ping(t.Context()))
	})
	t.Run("wrong files", func(t *testing.T) {
		code, _, stderr := runProgram(t, "serve", "--tls-cert", key, "--tls-key", cert, "--secure", "127.0.0.1:0")
		require.Equal(t, exitFailed, code)
		require.Contains(t, stderr, "--tls-cert: "+key+" contains a private key, but no certificate")
	})
}

// The server reports the version of its dialect. With --insecure it also runs without TLS in a dialect that requires
// TLS.
func TestServeADialect(t *testing.T) {
	t.Parallel()
	for dialect, want := range map[string]string{"3.9.4": "3.9.4.0", "23.10": "23.10.6.0", "v25.1.0": "26.0.3"} {
		p := start(t, "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--dialect", dialect, "--insecure")
		require.Contains(t, get(t, p.http+"/info"), want)
		require.NoError(t, connect(t, p.tcp, "").Ping(t.Context()))
	}
}

func TestServeAdvertisesAHost(t *testing.T) {
	t.Parallel()
	p := start(t, "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--advertise-host", "events.example")
	require.Contains(t, get(t, p.http+"/gossip"), `"externalTcpIp": "events.example"`)
}

// After a shutdown over HTTP the process ends with the exit code 0.
func TestServeUntilShutdown(t *testing.T) {
	t.Parallel()
	p := start(t, "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0")
	require.Equal(t, "ready\n", get(t, p.http+"/health/ready"))
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, p.http+"/admin/shutdown", http.NoBody)
	require.NoError(t, err)
	r.SetBasicAuth("ops", "changeit")
	reply, err := http.DefaultClient.Do(r)
	if err == nil { // the server may end before its reply is sent
		require.NoError(t, reply.Body.Close())
		require.Equal(t, http.StatusOK, reply.StatusCode)
	}
	require.NoError(t, p.cmd.Wait(), p.stderr)
	require.Contains(t, p.stderr.String(), "server closed")
}

func TestServeLogs(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no SIGTERM")
	}
	for _, format := range []string{"json", "off"} {
		p := start(t, "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--log", format)
		require.Zero(t, p.end(t, syscall.SIGTERM))
		if format == "off" {
			require.Empty(t, p.stderr.String())
			continue
		}
		first, _, _ := strings.Cut(p.stderr.String(), "\n")
		var line struct{ Msg, URL string }
		require.NoError(t, json.Unmarshal([]byte(first), &line))
		require.Equal(t, "server started", line.Msg)
		require.Equal(t, p.tcp, line.URL)
	}
}

// A server can accept connections from other machines when it has TLS on all ports and the directory has no default
// passwords.
func TestServeOtherMachines(t *testing.T) {
	t.Parallel()
	cert, key := certificate(t)
	dir := t.TempDir()
	args := []string{
		"--dialect", "20.10", "--tls-cert", cert, "--tls-key", key, "--tcp", "0.0.0.0:0", "--http", "127.0.0.1:0", "--db", dir,
	}
	for _, user := range []string{"admin", "ops"} {
		code, stdout, stderr := runProgram(t, append([]string{"serve"}, args...)...)
		require.Equal(t, exitFailed, code)
		require.Empty(t, stdout)
		require.Contains(t, stderr, "the user "+user+" in "+dir+" still has the default password")

		srv, err := server.Start(server.Config{DB: dir})
		require.NoError(t, err)
		manager, err := admin.New(strings.Replace(srv.HTTPURL(), "://", "://"+map[string]string{
			"admin": "admin:changeit", "ops": "admin:secret",
		}[user]+"@", 1))
		require.NoError(t, err)
		require.NoError(t, manager.ResetPassword(t.Context(), user, "secret"))
		require.NoError(t, srv.Close())
	}
	// The test does not start this server, because other machines could connect to it.
	s := serve{TCP: "0.0.0.0:0", HTTP: "127.0.0.1:0", TLSCert: cert, TLSKey: key, DB: dir, Dialect: "20.10"}
	require.NoError(t, s.Validate())
	require.NoError(t, s.checkPasswords(t.Context(), stdio{}))
}

func TestServeOtherMachinesInsecurely(t *testing.T) {
	s := serve{TCP: "0.0.0.0:0", HTTP: ":0", Dialect: "4.1", Insecure: true}
	require.NoError(t, s.Validate())
	require.NoError(t, s.checkPasswords(t.Context(), stdio{}))
	s.Insecure = false
	require.Error(t, s.Validate())
}

// A cluster prints the addresses of each node, and then a target that finds the leader.
func TestServeCluster(t *testing.T) {
	t.Parallel()
	p := start(t, "--cluster", "3", "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0")
	var more []string
	for range 5 {
		require.True(t, p.lines.Scan())
		more = append(more, p.lines.Text())
	}
	require.Regexp(t, `^gossip://127\.0\.0\.1:\d+,127\.0\.0\.1:\d+,127\.0\.0\.1:\d+$`, more[4])
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := connect(t, more[4], "").Append(ctx, "s", eventstore.NoStream, []eventstore.EventData{{Type: "t"}})
	require.NoError(t, err)
	page, err := connect(t, more[0], "").ReadPage(ctx, "s", eventstore.Start, 10)
	require.NoError(t, err)
	require.Len(t, page.Events, 1)
	require.Contains(t, get(t, more[1]+"/gossip"), "Master")
	p.stop(t)
	require.Contains(t, p.stderr.String(), "run in one process")

	for args, want := range map[string]string{"--db x": "--cluster and --db cannot be used together", "--http off": "HOST:PORT"} {
		code, _, stderr := runProgram(t, append([]string{"serve", "--cluster", "3"}, strings.Fields(args)...)...)
		require.NotZero(t, code)
		require.Contains(t, stderr, want)
	}
}

func TestServeWithoutPermissions(t *testing.T) {
	t.Parallel()
	p := start(t, "--no-auth", "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0")
	require.Contains(t, get(t, p.http+"/users/"), `"ops"`)
	p.stop(t)
	require.Contains(t, p.stderr.String(), `level=WARN msg="authorization is disabled`)
	require.Contains(t, p.stderr.String(), strings.Replace(p.http, "http", "kurrentdb", 1)+"?tls=false")

	// With TLS and a directory, only --no-auth keeps other machines out.
	s := serve{TCP: "127.0.0.1:0", HTTP: ":0", TLSCert: "cert", TLSKey: "key", DB: "db", Dialect: "20.10"}
	require.NoError(t, s.Validate())
	s.NoAuth = true
	require.ErrorContains(t, s.Validate(), "--no-auth")
	s.Insecure = true
	require.NoError(t, s.Validate())
}

// The test starts no server, because that would listen on all interfaces.
func TestTheCommandLineOfTheImage(t *testing.T) {
	text, err := os.ReadFile("Dockerfile")
	require.NoError(t, err)
	_, entrypoint, _ := strings.Cut(string(text), "\nENTRYPOINT ")
	var args []string
	require.NoError(t, json.Unmarshal([]byte(entrypoint), &args))
	require.Equal(t, []string{"/eventstore", "serve"}, args[:2])
	parser, err := kong.New(new(commandLine))
	require.NoError(t, err)
	_, err = parser.Parse(append(args[1:], "--dialect", "26.1"))
	require.NoError(t, err, "serve must allow the addresses of the image")
}
