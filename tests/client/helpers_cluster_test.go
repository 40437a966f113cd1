package client_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/server"
)

// withGRPCCluster runs a test with an idle client of a cluster, which has the default settings.
func withGRPCCluster(t *testing.T, test func(t *testing.T, nodes *eventstoretest.ClusterServer, c *eventstore.Client)) {
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: plain261()}))
		nodes.Ready()
		c, err := eventstore.Connect(t.Context(), nodes.GRPCURL(), eventstore.WithDialer(nodes.Dial))
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		test(t, nodes, c)
	})
}

// onSecureGRPCCluster runs a test in virtual time.
func onSecureGRPCCluster(t *testing.T, test func(*testing.T, *eventstoretest.ClusterServer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // until the nodes' handlers have ended
		newest := eventstoretest.WithServer(server.Config{Dialect: server.Dialect261()})
		test(t, eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.TLS(), newest))
	})
}

func targetOf(nodes *eventstoretest.ClusterServer) string {
	return "kurrentdb+discover://admin:changeit@" + path.Base(nodes.HTTPURL(0)) + "?tlsVerifyCert=false"
}

// discoverAndAppend connects over gRPC, and stores event 0.
func discoverAndAppend(ctx context.Context, t *testing.T, nodes *eventstoretest.ClusterServer, opts ...eventstore.Option) *eventstore.Client {
	t.Helper()
	opts = append(opts, eventstore.WithDialer(nodes.Dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	c, err := eventstore.Connect(ctx, targetOf(nodes), opts...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	_, err = c.Append(ctx, "s", eventstore.Any, numbered(1))
	require.NoError(t, err)
	return c
}

// countPasswords returns a context for Connect that counts the gRPC calls with credentials.
func countPasswords(ctx context.Context) (context.Context, *atomic.Int64) {
	calls := new(atomic.Int64)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaderField: func(key string, _ []string) {
		if key == "authorization" {
			calls.Add(1)
		}
	}}), calls
}

// secureLink is the network between a client and a cluster with TLS. Set its plain fields before the first dial.
type secureLink struct {
	nodes *eventstoretest.ClusterServer

	dialTime     time.Duration
	replyTime    time.Duration // beyond dialTime, this is how busy the nodes are
	hangsUntil   time.Time     // connections that are opened earlier are accepted, but never served
	opened, hung atomic.Int64  // all connections, and those that still hang

	handshakes    atomic.Int64 // connections that a node has accepted
	handshakeTime atomic.Int64 // the time.Duration for which each waits for its turn
}

func overSecureLinks(t *testing.T, test func(t *testing.T, l *secureLink)) {
	t.Helper()
	for protocol, options := range map[string][]eventstoretest.Option{
		"TCP":  {eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: server.Dialect2110()})},
		"gRPC": {eventstoretest.InMemory(), eventstoretest.Dev(), eventstoretest.TLS()},
	} {
		t.Run(protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, &secureLink{nodes: eventstoretest.Cluster(t, 3, options...)}) })
		})
	}
}

func (l *secureLink) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	l.opened.Add(1)
	if time.Now().Before(l.hangsUntil) {
		client, node := net.Pipe()
		l.hung.Add(1)
		go func() {
			defer l.hung.Add(-1)
			_, _ = io.Copy(io.Discard, node)
		}()
		return client, nil
	}
	_ = pause.For(ctx, l.dialTime) // the dial returns the error
	c, err := faultnet.Distance{Inner: l.nodes, RoundTrip: l.replyTime}.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	l.handshakes.Add(1)
	queued, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Duration(l.handshakeTime.Load()))
	return queuedConn{Conn: c, turn: queued.Done(), leave: cancel}, nil
}

// queuedConn is a connection that a busy node has accepted, but reads only when its turn has come.
type queuedConn struct {
	net.Conn
	turn  <-chan struct{}
	leave func()
}

func (c queuedConn) Write(b []byte) (int, error) {
	<-c.turn
	return c.Conn.Write(b)
}

func (c queuedConn) Close() error {
	defer c.leave()
	return c.Conn.Close()
}

// client has the settings for a quick failover.
func (l *secureLink) client(t *testing.T, more ...eventstore.Option) *eventstore.Client {
	t.Helper()
	quickly := eventstore.WithBackoff(func() backoff.BackOff { return backoff.NewConstantBackOff(500 * time.Millisecond) })
	return l.nodes.Client(t, append(more, quickly, eventstore.WithHeartbeat(time.Second, time.Second), eventstore.WithDialer(l.dial))...)
}

// gossip returns a resolver that knows the members.
func (l *secureLink) gossip(t *testing.T) *cluster.Gossip {
	t.Helper()
	g, err := cluster.NewGossip(cluster.Config{
		Seeds: []string{strings.TrimPrefix(l.nodes.HTTPURL(0), "https://")}, GRPC: strings.HasPrefix(l.nodes.URL(), "kurrentdb"),
		Secure: true, TLS: &tls.Config{InsecureSkipVerify: true}, MaxTimeout: 7 * time.Second, Dial: l.dial,
	})
	require.NoError(t, err)
	_, err = g.Members(t.Context())
	require.NoError(t, err)
	return g
}

// gossipOf serves a gossip document over HTTP.
func gossipOf(t *testing.T, document func() string) (addr string) {
	t.Helper()
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("the password was sent")
		}
		_, _ = io.WriteString(w, document())
	}))
	t.Cleanup(web.Close)
	return web.Listener.Addr().String()
}

func member(state string, alive bool, addr string) string {
	host, port, _ := strings.Cut(addr, ":")
	return fmt.Sprintf(`{"state":%q,"isAlive":%v,"externalTcpIp":%q,"externalTcpPort":%s,"externalSecureTcpPort":0}`, state, alive, host, port)
}
