package server

import (
	"crypto/tls"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/localcert"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// httpsCaller sends requests as an administrator.
type httpsCaller struct {
	transport *http.Transport
	url       string
}

// startHTTPS starts a server with TLS. It returns a caller that offers only HTTP/1.1, and one that offers HTTP/2 too.
func startHTTPS(t *testing.T, dialect Dialect) (http1, both httpsCaller) {
	t.Helper()
	identity, err := localcert.New(t.TempDir())
	require.NoError(t, err)
	network := memnet.New()
	s, err := Start(Config{Listen: network.Listen, Dialect: dialect, TLS: identity.Server, EnableAtomPubOverHTTP: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	_, address, _ := strings.Cut(s.HTTPURL(), "//")
	newCaller := func(offersHTTP2 bool) httpsCaller {
		trust := &tls.Config{RootCAs: identity.Client.RootCAs, MinVersion: tls.VersionTLS12}
		transport := &http.Transport{DialContext: network.Dial, TLSClientConfig: trust, ForceAttemptHTTP2: offersHTTP2}
		t.Cleanup(transport.CloseIdleConnections)
		return httpsCaller{transport, "https://" + address}
	}
	return newCaller(false), newCaller(true)
}

// ask sends a request such as "GET /ping", with names and values of headers.
func (c httpsCaller) ask(t *testing.T, route string, header ...string) httpReply {
	t.Helper()
	method, path, _ := strings.Cut(route, " ")
	r, err := http.NewRequestWithContext(t.Context(), method, c.url+path, strings.NewReader("{}"))
	require.NoError(t, err)
	r.SetBasicAuth("admin", "changeit")
	r.Header.Set("Accept", "application/json")
	r.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	reply, err := c.transport.RoundTrip(r)
	require.NoError(t, err)
	defer func() { require.NoError(t, reply.Body.Close()) }()
	require.Equal(t, c.transport.ForceAttemptHTTP2, reply.ProtoMajor == 2, "the server chose %s", reply.Proto)
	return answered(t, reply)
}

// Traefik and Caddy offer both protocols, and gRPC calls got 404 when the server chose HTTP/1.1.
func TestHTTP2IsPreferredOverTLS(t *testing.T) {
	http1, both := startHTTPS(t, Dialect261())
	require.Equal(t, http.StatusOK, both.ask(t, "GET /info").status)
	require.Equal(t, http.StatusOK, http1.ask(t, "GET /info").status)
	require.Equal(t, http.StatusNoContent, both.ask(t, "HEAD /health/live").status)
	require.Equal(t, http.StatusOK, both.ask(t, "POST /admin/shutdown").status)
}

func TestHTTP2RejectionHasItsReasonInTheBody(t *testing.T) {
	const id = "0b8f1c3e-5a52-4a0e-9d55-6f0c2f7a1b01"
	for name, dialect := range map[string]Dialect{"5.0": Dialect50(), "20.10": Dialect20(), "26.1": Dialect261()} {
		t.Run(name, func(t *testing.T) {
			http1, both := startHTTPS(t, dialect)
			deleted := both.ask(t, "DELETE /streams/gone", "ES-HardDelete", "true")
			require.Equal(t, http.StatusNoContent, deleted.status)
			require.Empty(t, deleted.body)

			for _, c := range []struct {
				route  string
				header []string
				reason string
			}{
				{"POST /streams/s", []string{"ES-EventId", id}, "event type"},
				{"POST /streams/s", []string{"ES-EventId", id, "ES-EventType", "t", "ES-ExpectedVersion", "5"}, "Wrong expected EventNumber"},
				{"POST /streams/s", []string{"Content-Type", "image/png"}, "Invalid or missing Content-Type"},
				{"POST /streams/gone", []string{"ES-EventId", id, "ES-EventType", "t"}, "Stream deleted"},
				{"GET /streams/gone", nil, "Deleted"},
				{"GET /streams/gone/0", nil, "Deleted"}, // its body is {} over HTTP/1.1
				{"GET /users", []string{"Accept", "image/png"}, "not available in requested format"},
				{"POST /users", nil, "The loginName is missing"},
			} {
				want := http1.ask(t, c.route, c.header...)
				got := both.ask(t, c.route, c.header...)
				require.Equal(t, want.status, got.status, c.route)
				require.Equal(t, "text/plain", got.media, c.route)
				require.Contains(t, string(got.body), c.reason, c.route)
				require.Contains(t, want.reason+string(want.body), string(got.body), c.route)
			}

			// A reply without a reason of its own, or with a document, has the same body over both protocols.
			for _, route := range []string{"GET /nothing", "PUT /ping", "HEAD /users", "GET /streams/s/0", "GET /streams/s"} {
				for _, accept := range []string{"application/json", "*/*"} {
					want := http1.ask(t, route, "Accept", accept)
					got := both.ask(t, route, "Accept", accept)
					require.Equal(t, want.status, got.status, route)
					if want.reason == "" || len(want.body) > 0 {
						require.Equal(t, want.body, got.body, route)
					}
				}
			}
		})
	}
}
