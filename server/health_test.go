package server_test

import (
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

// askOnce starts a server, and returns its reply to one request with this Host header.
func askOnce(t *testing.T, cfg server.Config, method, host, path string) (status int, body string) {
	t.Helper()
	network := memnet.New()
	cfg.Listen, cfg.Dialect.TLS = network.Listen, false
	s, err := server.Start(cfg)
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	r, err := http.NewRequestWithContext(t.Context(), method, s.HTTPURL()+path, http.NoBody)
	require.NoError(t, err)
	r.Host = host
	reply, err := (&http.Transport{DialContext: network.Dial, DisableKeepAlives: true}).RoundTrip(r)
	require.NoError(t, err)
	defer func() { require.NoError(t, reply.Body.Close()) }()
	text, err := io.ReadAll(reply.Body)
	require.NoError(t, err)
	return reply.StatusCode, string(text)
}

func TestLiveCodeSelectsTheStatus(t *testing.T) {
	for code, want := range map[string]int{"200": 200, "418": 418, "": 204, "ok": 204, "0": 204, "100": 204, "1000": 204} {
		for _, method := range []string{http.MethodGet, http.MethodHead} {
			status, _ := askOnce(t, server.Config{Dialect: server.Dialect261()}, method, "localhost", "/health/live?liveCode="+code)
			require.Equal(t, want, status, code)
		}
	}
	status, _ := askOnce(t, server.Config{Dialect: server.Dialect226()}, http.MethodGet, "localhost", "/health/live?liveCode=200")
	require.Equal(t, http.StatusNoContent, status)
}
