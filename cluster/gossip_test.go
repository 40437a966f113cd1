package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// serving serves a document from testdata.
func serving(t *testing.T, file string) http.HandlerFunc {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", file))
	require.NoError(t, err)
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.String() != "/gossip?format=json" {
			http.NotFound(w, r)
			return
		}
		_, _ = w.Write(b)
	}
}

func node(t *testing.T, h http.HandlerFunc) (addr string) {
	t.Helper()
	srv := httptest.NewServer(h)
	t.Cleanup(srv.Close)
	return srv.Listener.Addr().String()
}

func secureNode(t *testing.T, h http.HandlerFunc) (addr string, trust *tls.Config) {
	t.Helper()
	srv := httptest.NewUnstartedServer(h)
	srv.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	srv.StartTLS()
	t.Cleanup(srv.Close)
	pool := x509.NewCertPool()
	pool.AddCert(srv.Certificate())
	return srv.Listener.Addr().String(), &tls.Config{RootCAs: pool}
}

func gossip(t *testing.T, cfg Config) *Gossip {
	t.Helper()
	if cfg.Dial == nil && cfg.Timeout == 0 { // with real sockets, so long that no test depends on it
		cfg.Timeout = 30 * time.Second
	}
	g, err := NewGossip(cfg)
	require.NoError(t, err)
	return g
}

func TestTheFirstGoodReplyIsTaken(t *testing.T) {
	dead, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, dead.Close())
	g := gossip(t, Config{Seeds: []string{
		dead.Addr().String(),
		node(t, http.NotFound),
		node(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `{"members":[]}`) }),
		node(t, serving(t, "cluster-4.1.4/steady-n2-01.json")),
	}})
	for range 20 { // the order is random
		g.known = nil
		addr, err := g.Resolve(t.Context())
		require.NoError(t, err)
		require.Equal(t, "127.0.0.1:41313", addr)
	}
}

func TestHTTPS(t *testing.T) {
	addr, trust := secureNode(t, serving(t, "cluster-4.1.4/secure-n1.json"))
	got, err := gossip(t, Config{Seeds: []string{addr}, TLS: trust, Secure: true}).Resolve(t.Context())
	require.NoError(t, err)
	require.Equal(t, "127.0.0.1:41115", got)
}

// The errors for all replies that are not a gossip document.
func TestErrorsForRepliesWithoutGossip(t *testing.T) {
	elsewhere := node(t, func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") })
	secure, trust := secureNode(t, serving(t, "cluster-4.1.4/secure-n1.json"))
	plain := node(t, serving(t, "cluster-4.1.4/steady-n2-01.json"))
	reply := func(status int, body string) string {
		return node(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, body)
		})
	}
	member := `{"state":"Master","isAlive":true,"externalTcpIp":"h","externalTcpPort":1},`
	tests := []struct {
		name    string
		seed    string
		tls     *tls.Config
		refused bool
		says    string
	}{
		{"redirect to another host", node(t, func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "http://"+elsewhere+"/gossip", http.StatusFound)
		}), nil, false, "redirects to http://" + elsewhere},
		{"endless redirects", node(t, func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/gossip", http.StatusFound) }), nil, false, "redirects more than 3 times"},
		{"a single node", reply(408, ""), nil, false, "GossipOnSingleNode"},
		{"a server error", reply(500, "oh no"), nil, false, `500 Internal Server Error "oh no"`},
		{"not JSON", reply(200, "<html>"), nil, false, "is not a gossip document"},
		{"other JSON", reply(200, `{"members":[{"externalTcpPort":"1113"}]}`), nil, false, "is not a gossip document"},
		{"no members", reply(200, `{}`), nil, false, "has no members"},
		{"too many members", reply(200, `{"members":[`+strings.Repeat(member, maxMembers)+strings.TrimSuffix(member, ",")+`]}`), nil, false, "has 257 members"},
		{"too long", reply(200, strings.Repeat(" ", maxDocument+1)), nil, false, "more than 1048576 bytes"},
		{"HTTP to an HTTPS port", secure, nil, true, "speaks HTTPS on this port"},
		{"HTTPS to an HTTP port", plain, trust, true, "speaks plain HTTP on this port"},
		{"unknown authority", secure, &tls.Config{ServerName: "node.other"}, true, "is for example.com, *.example.com, 127.0.0.1"},
		{"certificate for another name", secure, func() *tls.Config { c := trust.Clone(); c.ServerName = "node.other"; return c }(), true, "not node.other; connect by one of its names, or set tlsServerName"},
		{"advice for an unknown authority", secure, &tls.Config{RootCAs: x509.NewCertPool()}, true, "set tlsCA"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := gossip(t, Config{Seeds: []string{tt.seed}, TLS: tt.tls}).Resolve(t.Context())
			require.ErrorIs(t, err, ErrNoGossip)
			require.ErrorContains(t, err, tt.says)
			require.ErrorContains(t, err, "gossip from "+tt.seed)
			require.Equal(t, tt.refused, errors.Is(err, ErrRefused))
		})
	}
	t.Run("only one node refuses", func(t *testing.T) {
		_, err := gossip(t, Config{Seeds: []string{secure, reply(500, "")}}).Resolve(t.Context())
		require.ErrorContains(t, err, "speaks HTTPS")
		require.NotErrorIs(t, err, ErrRefused, "the other node may reply to the next attempt")
	})
}

// When the seeds do not reply any more, the members in the last document are asked.
func TestMembersAreAskedWhenTheSeedsFail(t *testing.T) {
	document := func(t *testing.T, port string) http.HandlerFunc {
		t.Helper()
		return serveText(t, fmt.Sprintf(`{"members":[
			{"state":"Master","isAlive":true,"externalTcpIp":"leader","externalTcpPort":1,"externalHttpIp":"127.0.0.1","externalHttpPort":%s},
			{"state":"Manager","isAlive":true,"externalTcpIp":"x","externalTcpPort":1,"externalHttpIp":"made-up","externalHttpPort":1}]}`, port))
	}
	var second *httptest.Server
	second = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, port, _ := net.SplitHostPort(second.Listener.Addr().String())
		document(t, port)(w, r)
	}))
	defer second.Close()
	_, port, err := net.SplitHostPort(second.Listener.Addr().String())
	require.NoError(t, err)
	first := httptest.NewServer(document(t, port))
	g := gossip(t, Config{Seeds: []string{first.Listener.Addr().String()}})
	_, err = g.Resolve(t.Context())
	require.NoError(t, err)
	require.Equal(t, []seed{{addr: "127.0.0.1:" + port, dial: "127.0.0.1:" + port}}, g.known)
	first.Close()
	addr, err := g.Resolve(t.Context())
	require.NoError(t, err)
	require.Equal(t, "leader:1", addr)
}

func serveText(t *testing.T, body string) http.HandlerFunc {
	t.Helper()
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }
}

// The name is looked up for each call, and all its addresses are asked.
func TestANameIsResolvedEachTime(t *testing.T) {
	_, port, err := net.SplitHostPort(node(t, serving(t, "cluster-4.1.4/steady-n2-01.json")))
	require.NoError(t, err)
	lookups := [][]string{{"127.0.0.1"}, {"127.0.0.2", "127.0.0.1"}, nil}
	var asked atomic.Int32
	g := gossip(t, Config{DNS: "cluster.example:" + port, Lookup: func(_ context.Context, host string) ([]string, error) {
		require.Equal(t, "cluster.example", host)
		if a := lookups[asked.Add(1)-1]; a != nil {
			return a, nil
		}
		return nil, errors.New("no such host")
	}})
	for range 2 {
		addr, err := g.Resolve(t.Context())
		require.NoError(t, err)
		require.Equal(t, "127.0.0.1:41313", addr)
		g.known = nil
	}
	_, err = g.Resolve(t.Context())
	require.ErrorIs(t, err, ErrNoGossip)
	require.ErrorContains(t, err, "resolve cluster.example: no such host")
	require.EqualValues(t, 3, asked.Load())
}

// The certificate must be for the name in DNS, and not for the address of the lookup.
func TestTheCertificateIsForTheNameInDNS(t *testing.T) {
	addr, trust := secureNode(t, serving(t, "cluster-4.1.4/secure-n1.json"))
	_, port, err := net.SplitHostPort(addr)
	require.NoError(t, err)
	lookup := func(context.Context, string) ([]string, error) { return []string{"127.0.0.1"}, nil }
	_, err = gossip(t, Config{DNS: "example.com:" + port, TLS: trust, Lookup: lookup}).Resolve(t.Context())
	require.NoError(t, err)
	_, err = gossip(t, Config{DNS: "example.org:" + port, TLS: trust, Lookup: lookup}).Resolve(t.Context())
	require.ErrorIs(t, err, ErrRefused)
	require.ErrorContains(t, err, "example.org")
}

// A node that accepts connections and never replies costs the timeout, or less when the context ends earlier.
func TestASilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		l, err := network.Listen("tcp", "silent:2113")
		require.NoError(t, err)
		g := gossip(t, Config{Seeds: []string{"silent:2113"}, Timeout: 3 * time.Second, Dial: network.Dial})
		begun := time.Now()
		_, err = g.Resolve(t.Context())
		require.ErrorIs(t, err, ErrNoGossip)
		require.Equal(t, 3*time.Second, time.Since(begun))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begun = time.Now()
		_, err = g.Resolve(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, time.Second, time.Since(begun))
		require.NoError(t, l.Close())
	})
}

func TestAnInvalidConfigIsAnError(t *testing.T) {
	for says, cfg := range map[string]Config{
		"seeds or a DNS name are required": {},
		"seed: address a":                  {Seeds: []string{"a"}},
		"DNS name: address a":              {DNS: "a"},
		"unknown Preference(7)":            {DNS: "a:1", Preference: 7},
		"DNS name: address a:b":            {DNS: "a:b:c"},
	} {
		_, err := NewGossip(cfg)
		require.ErrorContains(t, err, says)
	}
}

func TestStatic(t *testing.T) {
	addr, err := Static("node:1113").Resolve(t.Context())
	require.NoError(t, err)
	require.Equal(t, "node:1113", addr)
}

// The recorded replies of single nodes without gossip.
func TestARecordedSingleNode(t *testing.T) {
	for _, version := range []string{"cluster-4.1.4", "eventstore-3.9.4"} {
		b, err := os.ReadFile(filepath.Join("testdata", version, "single-gossip.txt"))
		require.NoError(t, err)
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			l, err := network.Listen("tcp", "single:2113")
			require.NoError(t, err)
			done := make(chan struct{})
			go func() {
				defer close(done)
				nc, err := l.Accept()
				if err != nil {
					t.Error(err)
					return
				}
				_, _ = nc.Read(make([]byte, 4096))
				_, _ = nc.Write(b)
				_ = nc.Close()
			}()
			_, err = gossip(t, Config{Seeds: []string{"single:2113"}, Dial: network.Dial}).Resolve(t.Context())
			require.ErrorIs(t, err, ErrNoGossip)
			require.ErrorContains(t, err, "408 Server was unable to handle request in time: a single node before 21.2 has no gossip unless GossipOnSingleNode is set")
			require.NoError(t, l.Close())
			<-done
		})
	}
}
