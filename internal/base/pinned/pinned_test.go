package pinned_test

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pinned"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// These tests replace the resolver of the process, so they cannot be in a package with parallel tests.

// countLookups resolves each name to 127.0.0.1, without a socket. A dial without a lookup cannot reach another server.
func countLookups(t *testing.T) *atomic.Int32 {
	t.Helper()
	var lookups atomic.Int32
	answer := func(c net.Conn) {
		defer func() { _ = c.Close() }()
		buffer := make([]byte, 1024)
		_, _ = c.Read(buffer)
		const header, typeAndClass, typeA = 12, 4, 1
		m := buffer[2:] // after the length
		m = m[:header+bytes.IndexByte(m[header:], 0)+1+typeAndClass]
		m[2], m[3], m[11] = 0x81, 0x80, 0 // a reply without additional records
		if m[len(m)-3] == typeA {
			lookups.Add(1)
			m[7] = 1 // answer
			m = append(m, 0xc0, header, 0, typeA, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1)
		}
		_, _ = c.Write(append([]byte{0, byte(len(m))}, m...))
	}
	before := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = before })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, served := net.Pipe()
		go answer(served)
		return client, nil
	}}
	return &lookups
}

// startProxy starts a server behind a proxy, and returns the proxy's name and port. Set goAway for one GOAWAY.
func startProxy(t *testing.T) (addr string, goAway *atomic.Bool) {
	t.Helper()
	dialect := server.Dialect261()
	dialect.TLS = false
	srv, err := server.Start(server.Config{Dialect: dialect, NoAuth: true, AnyHost: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	backend, err := url.Parse(srv.HTTPURL())
	require.NoError(t, err)

	h2c := new(http.Protocols)
	h2c.SetUnencryptedHTTP2(true)
	forward := httputil.NewSingleHostReverseProxy(backend)
	forward.Transport, forward.FlushInterval = &http.Transport{Protocols: h2c}, -1
	goAway = new(atomic.Bool)
	proxy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isDue := goAway.Swap(false)
		if isDue {
			w.Header().Set("Connection", "close")
		}
		forward.ServeHTTP(w, r)
	}))
	proxy.Config.Protocols = h2c
	proxy.Start()
	t.Cleanup(proxy.Close)
	return strings.Replace(proxy.URL, "http://127.0.0.1", "db.test", 1), goAway
}

func connect(t *testing.T, target string, opts ...eventstore.Option) *eventstore.Client {
	t.Helper()
	c, err := eventstore.Connect(t.Context(), target+"?tls=false", opts...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// outgrowAConnection opens more calls than one connection carries.
func outgrowAConnection(t *testing.T, c *eventstore.Client) {
	t.Helper()
	for range 101 {
		sub, err := subscription.Open(t.Context(), c, subscription.Config{Stream: "s", From: eventstore.End})
		require.NoError(t, err)
		t.Cleanup(func() { _ = sub.Close() })
	}
}

func TestFurtherConnectionsReachTheSameNode(t *testing.T) {
	lookups := countLookups(t)
	addr, _ := startProxy(t)
	translate := eventstore.WithAddressTranslation(func(string) (string, error) { return addr, nil }) // to another port
	for _, scheme := range []string{"kurrentdb://", "kurrentdb+discover://"} {
		c := connect(t, scheme+addr, translate)
		lookups.Store(0)
		outgrowAConnection(t, c)
		require.Zero(t, lookups.Load(), scheme)
	}
}

func TestAGoAwayCausesOneNewLookup(t *testing.T) {
	lookups := countLookups(t)
	addr, goAway := startProxy(t)
	c := connect(t, "kurrentdb://"+addr)
	goAway.Store(true)
	_, err := c.StreamExists(t.Context(), "s")
	require.NoError(t, err)
	outgrowAConnection(t, c)
	require.EqualValues(t, 2, lookups.Load())
}

func TestAProgramsDialerGetsTheNameEachTime(t *testing.T) {
	lookups := countLookups(t)
	addr, _ := startProxy(t)
	outgrowAConnection(t, connect(t, "kurrentdb://"+addr, eventstore.WithDialer(new(net.Dialer).DialContext)))
	require.EqualValues(t, 2, lookups.Load())
}

func TestConcurrentFirstDialsReachOneServer(t *testing.T) {
	ctx := pinned.With(t.Context(), new(pinned.Addr))
	servers := make([]*httptest.Server, 8)
	for i := range servers {
		servers[i] = httptest.NewServer(nil)
		t.Cleanup(servers[i].Close)
	}
	reached := make(chan string, len(servers))
	for _, s := range servers {
		go func() {
			c, err := pinned.Dial(ctx, "tcp", s.Listener.Addr().String())
			if err != nil {
				reached <- err.Error()
				return
			}
			_ = c.Close()
			reached <- c.RemoteAddr().String()
		}()
	}
	first := <-reached
	for range servers[1:] {
		require.Equal(t, first, <-reached)
	}
}
