package page

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server"
)

// The page listens on 127.0.0.1:2180 and has the host events.example. Each case is what a proxy passes on.
func TestSignInBehindAProxy(t *testing.T) {
	v := newVisitor(t, server.Config{}, false)
	for name, c := range map[string]struct{ url, origin, site, rejection string }{
		"Host as it is":        {"http://events.example:8080", "http://events.example:8080", "", ""},
		"Host without port":    {"http://events.example", "http://Events.Example:8080", "", ""},
		"Host with other port": {"http://events.example:80", "http://events.example:8080", "", ""},
		"Host of the upstream": {"http://127.0.0.1:2180", "http://events.example:8080", "", ""},
		"TLS ends":             {"http://events.example", "https://events.example:8443", "same-origin", ""},
		"TLS ends, upstream":   {"http://127.0.0.1:2180", "https://other.example", "same-origin", ""},
		"TLS begins":           {"https://127.0.0.1:2180", "http://events.example", "", ""},
		"name of the upstream": {"http://backend", "http://events.example", "", `--host "backend"`},
		"unknown name":         {"http://other.example", "https://other.example", "same-origin", `--host "other.example"`},
		"unknown origin":       {"http://127.0.0.1:2180", "http://other.example:8080", "", `--host "other.example"`},
		"address without port": {"http://192.0.2.1", "http://192.0.2.1:8080", "", `--host "192.0.2.1"`},
		"longer name":          {"http://events.example", "http://events.example.org", "", `--host "events.example.org"`},
		"other port":           {"http://events.example", "https://events.example:1", "same-site", "only the web UI itself"},
	} {
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{Port: 2180})
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, c.url+"/api/sign-in", strings.NewReader("user=admin&password=changeit"))
		r.Header = http.Header{
			keyHeader: {noKey}, "Origin": {c.origin}, "Sec-Fetch-Site": {c.site}, "Content-Type": {"application/x-www-form-urlencoded"},
		}
		w := httptest.NewRecorder()
		v.handler.ServeHTTP(w, r)
		if c.rejection != "" {
			require.Contains(t, w.Body.String(), c.rejection, name)
			require.Empty(t, w.Header().Get("Set-Cookie"), name)
			continue
		}
		require.Contains(t, w.Body.String(), `"key"`, name)
		cookie, err := http.ParseSetCookie(w.Header().Get("Set-Cookie"))
		require.NoError(t, err, name)
		require.Equal(t, strings.HasPrefix(c.origin, "https:"), cookie.Secure, name)
		require.Regexp(t, `-\d+$`, cookie.Name, "%s: two pages behind one proxy would share the cookie", name)
	}
}
