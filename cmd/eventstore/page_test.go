package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"net/http/cookiejar"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// runUntil runs a command in this process until the end of the test. It returns the first match of a pattern in the
// standard output and error.
func runUntil(t *testing.T, terminal bool, pattern string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	r, w := io.Pipe()
	code := make(chan int, 1) // gets the exit code
	go func() {
		code <- run(ctx, args, stdio{out: w, err: w, outTerminal: terminal})
		_ = w.Close()
	}()
	t.Cleanup(func() {
		cancel()
		require.Zero(t, <-code)
	})
	var printed []string
	for lines := bufio.NewScanner(r); lines.Scan(); printed = append(printed, lines.Text()) {
		if found := regexp.MustCompile(pattern).FindString(lines.Text()); found != "" {
			go func() { _, _ = io.Copy(io.Discard, r) }()
			return found
		}
	}
	require.Fail(t, "the command has ended", printed)
	return ""
}

const pageURL = `https?://127\.0\.0\.1:\d+/$`

// openPage returns a function that calls a route of a page as a browser does.
func openPage(t *testing.T, address string, secure *tls.Config) func(method, route, key, body string) string {
	t.Helper()
	jar, err := cookiejar.New(nil)
	require.NoError(t, err)
	browser := &http.Client{Jar: jar, Transport: &http.Transport{TLSClientConfig: secure, DisableKeepAlives: true}}
	return func(method, route, key, body string) string {
		r, err := http.NewRequestWithContext(t.Context(), method, address+"api/"+route, strings.NewReader(body))
		require.NoError(t, err)
		r.Header = http.Header{"Eventstore-Page-Key": {key}, "Content-Type": {"application/x-www-form-urlencoded"}}
		reply, err := browser.Do(r)
		require.NoError(t, err)
		text, err := io.ReadAll(reply.Body)
		require.NoError(t, err)
		require.NoError(t, reply.Body.Close())
		return string(text)
	}
}

// requirePage checks that a page shows streams and groups to an administrator, and to nobody without a login.
func requirePage(t *testing.T, address string, secure *tls.Config) {
	t.Helper()
	call := openPage(t, address, secure)
	require.Contains(t, call("GET", "streams", "none", ""), `"problem":"denied"`)
	require.Contains(t, call("POST", "replay", "none", "stream=a&name=b&count=0"), `"problem":"denied"`)
	key := strings.Split(call("POST", "sign-in", "none", "user=admin&password=changeit"), `"`)[3]
	require.Contains(t, call("GET", "streams", key, ""), `"streams":[`)
	require.Contains(t, call("GET", "groups", key, ""), `"groups":[]`)
}

func TestPageDoesNotUseTheLoginOfItsTarget(t *testing.T) {
	t.Parallel()
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	grpc := strings.Replace(srv.HTTPURL(), "http://", "kurrentdb://admin:changeit@", 1) + "?tls=false"
	requirePage(t, runUntil(t, false, pageURL, "page", "--listen", "127.0.0.1:0", "--connect", grpc), nil)
	requirePage(t, runUntil(t, false, pageURL, "page", "--listen", "127.0.0.1:0", "--connect", srv.AdminURL(), "--http", srv.HTTPURL()), nil)

	target, err := eventstore.ParseTarget("kurrentdb://u:p@node?userCertFile=c&userKeyFile=k")
	require.NoError(t, err)
	require.Equal(t, "kurrentdb://node:2113", withoutLogin(target).String())
}

func TestServeHasThePage(t *testing.T) {
	args := []string{"serve", "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0"}
	requirePage(t, runUntil(t, true, pageURL, append(args, "--log", "off")...), nil)
	requirePage(t, runUntil(t, false, pageURL, append(args, "--cluster", "1", "--advertise-host", "localhost")...), nil)

	cert, key := certificate(t)
	own, err := loadCertificate(cert, key, nil)
	require.NoError(t, err)
	address := runUntil(t, false, pageURL, append(args, "--page", "127.0.0.1:0", "--log", "off", "--dialect", "23.10", "--tls-cert", cert, "--tls-key", key)...)
	require.Regexp(t, "^https:", address)
	requirePage(t, address, trustOnly(own))

	require.Empty(t, (&serve{Log: "off"}).pageAddress(stdio{}), "nobody would learn the address")
	require.Empty(t, (&serve{Page: "off"}).pageAddress(stdio{}))
}

func TestThePageNeedsTLSForOtherMachines(t *testing.T) {
	require.ErrorContains(t, (&showPage{Listen: ":2180"}).Validate(), "--insecure")
	require.ErrorContains(t, (&showPage{Listen: "2180"}).Validate(), "HOST:PORT")
	require.NoError(t, (&showPage{Listen: ":2180", Insecure: true}).Validate())
	require.NoError(t, (&showPage{Listen: ":2180", TLSCert: "c", TLSKey: "k"}).Validate())
	exposed := serve{TCP: "127.0.0.1:0", HTTP: "127.0.0.1:0", Dialect: "4.1", Page: ":2180"}
	require.ErrorContains(t, exposed.Validate(), "--page: other machines")
}
