package client_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// embedded starts a server in memory and returns a connected client.
func embedded(t *testing.T, opts ...eventstore.Option) *eventstore.Client {
	t.Helper()
	network := memnet.New()
	srv, err := server.Start(server.Config{Listen: network.Listen})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	opts = append([]eventstore.Option{eventstore.WithDialer(network.Dial), eventstore.WithCredentials("admin", "changeit")}, opts...)
	c, err := eventstore.Connect(t.Context(), srv.URL(), opts...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// numberedStream returns a client of a server that has a stream of n events. The data of each event is its number.
func numberedStream(t *testing.T, n int, opts ...eventstore.Option) *eventstore.Client {
	t.Helper()
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { _ = srv.Close() })
	c, err := eventstore.Connect(t.Context(), srv.URL(), append(opts, eventstore.WithCredentials("admin", "changeit"))...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	events := make([]eventstore.EventData, n)
	for i := range events {
		events[i] = eventstore.EventData{Type: "numbered", Data: fmt.Append(nil, i)}
	}
	_, err = c.Append(t.Context(), "stream", eventstore.NoStream, events)
	require.NoError(t, err)
	return c
}

func plain261() server.Dialect {
	d := server.Dialect261()
	d.TLS = false
	return d
}

// guarded is a server that checks permissions, with a client of an administrator.
type guarded struct {
	*eventstore.Client
	t   *testing.T
	srv *eventstoretest.Server
	ada eventstore.CallOption // a user in the group hr
}

// fill appends three events to a stream, and gives it exactly the metadata.
func (g *guarded) fill(stream, metadata string) {
	g.t.Helper()
	_, err := g.Append(g.t.Context(), stream, eventstore.Any, numbered(3))
	require.NoError(g.t, err)
	_, err = g.SetRawMetadata(g.t.Context(), stream, eventstore.Any, []byte(metadata))
	require.NoError(g.t, err)
}

func (g *guarded) metadata(stream string) eventstore.StreamMetadata {
	g.t.Helper()
	m, err := g.Metadata(g.t.Context(), stream)
	require.NoError(g.t, err)
	return m
}

func (g *guarded) isSoftDeleted(stream string) bool {
	g.t.Helper()
	m := g.metadata(stream)
	return m.SoftDeleted()
}

func onGuardedServers(t *testing.T, test func(*testing.T, *guarded)) {
	t.Helper()
	for name, opts := range map[string][]eventstoretest.Option{
		"TCP":  {eventstoretest.InMemory(), eventstoretest.ForceEmbedded()},
		"gRPC": {eventstoretest.InMemory(), eventstoretest.Dev(), eventstoretest.TLS()},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, opts...)
				ada := admin.NewUser{Login: "ada", FullName: "Ada", Password: "secret", Groups: []string{"hr"}}
				require.NoError(t, srv.Admin(t).CreateUser(t.Context(), ada))
				test(t, &guarded{Client: srv.Client(t), t: t, srv: srv, ada: eventstore.As("ada", "secret")})
			})
		})
	}
}

// whileDown runs a test over both protocols, with a server that refuses connections until its Accept is called.
func whileDown(t *testing.T, test func(t *testing.T, srv *eventstoretest.Server, url string)) {
	t.Helper()
	for name, urlOf := range map[string]func(*eventstoretest.Server) string{
		"TCP": (*eventstoretest.Server).URL, "gRPC": (*eventstoretest.Server).GRPCURL,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, eventstoretest.InMemory())
				url := urlOf(srv)
				srv.Refuse()
				test(t, srv, url)
			})
		})
	}
}

// dropFirst makes the server lose the next frame with a command.
func dropFirst(srv *eventstoretest.Server, command messages.Command) {
	var dropped atomic.Bool
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == command && !dropped.Swap(true) {
			return eventstoretest.Drop
		}
		return eventstoretest.Pass
	})
}

func refusedPage(reply messages.Command, result messages.ReadAllResult, text string) eventstoretest.Fault {
	page := messages.AllPage{Result: result, Error: text}
	return eventstoretest.Answer(reply, page.AppendTo(page.AppendHead(nil)))
}

// asOperator makes a call as a user who is not an administrator.
var asOperator = eventstore.As("ops", "changeit")

func numbered(n int) []eventstore.EventData {
	events := make([]eventstore.EventData, n)
	for i := range events {
		events[i] = eventstore.EventData{Type: "numbered", Data: fmt.Appendf(nil, "%d", i)}
	}
	return events
}

func large(size int) []eventstore.EventData {
	return []eventstore.EventData{{Type: "large", Data: make([]byte, size)}}
}

func numbers(t *testing.T, c *eventstore.Client, stream string, from eventstore.Checkpoint, opts ...eventstore.ReadOption) (got []int64) {
	t.Helper()
	for e, err := range c.ReadStream(t.Context(), stream, from, opts...) {
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(e.Event.Number), string(e.Event.Data))
		got = append(got, e.Event.Number)
	}
	return got
}

// visible returns the numbers of the events that a read of the stream gives.
func visible(t *testing.T, c *eventstore.Client, stream string) (numbers []int64) {
	t.Helper()
	for e, err := range c.ReadStream(t.Context(), stream, eventstore.Start) {
		require.NoError(t, err)
		numbers = append(numbers, e.Event.Number)
	}
	return numbers
}

func appendWithin(t *testing.T, c *eventstore.Client, limit time.Duration) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	_, err := c.Append(ctx, "s", eventstore.Any, numbered(1))
	return err
}

// appendThrough connects to a target, appends an event, and returns the address of the node that stored it.
func appendThrough(t *testing.T, target string, opts ...eventstore.Option) string {
	t.Helper()
	c, err := eventstore.Connect(t.Context(), target, opts...)
	require.NoError(t, err, target)
	defer func() { require.NoError(t, c.Close()) }()
	_, err = c.Append(t.Context(), "orders", eventstore.Any, []eventstore.EventData{{Type: "placed"}})
	require.NoError(t, err, target)
	return c.State().Addr
}

func errorOf[T any](_ T, err error) error { return err }

func ignore(_ messages.Reply, err error) error { return err }

func hostOf(url string) string {
	_, host, _ := strings.Cut(url, "://")
	return host
}

// line is a network on which a test can close the last connection, and refuse new ones.
type line struct {
	*memnet.Network

	mu     sync.Mutex
	last   *memnet.Conn
	dialed []time.Time
	refuse error
}

func (l *line) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	l.mu.Lock()
	l.dialed = append(l.dialed, time.Now())
	refuse := l.refuse
	l.mu.Unlock()
	if refuse != nil {
		return nil, refuse
	}
	nc, err := l.Network.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = nc.(*memnet.Conn)
	return nc, nil
}

func (l *line) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last.Reset()
}

// certificate returns a certificate for example.com and 127.0.0.1, and a configuration and a file that trust it.
func certificate(t *testing.T) (keys, trust *tls.Config, file string) {
	t.Helper()
	web := httptest.NewUnstartedServer(http.NotFoundHandler())
	web.StartTLS()
	defer web.Close()
	pool := x509.NewCertPool()
	pool.AddCert(web.Certificate())
	file = filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}), 0o600))
	return &tls.Config{Certificates: web.TLS.Certificates}, &tls.Config{RootCAs: pool}, file
}

// minute is a backoff that is longer than the tests.
func minute() backoff.BackOff { return backoff.NewConstantBackOff(time.Minute) }

// cancelling is a backoff that ends a context when it is asked for a pause.
type cancelling context.CancelFunc

func (c cancelling) NextBackOff() time.Duration { c(); return time.Hour }
func (cancelling) Reset()                       {}

// connectOnce returns the error of a Connect whose context ends after the first attempt.
func connectOnce(t *testing.T, target string, opts ...eventstore.Option) error {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := eventstore.Connect(ctx, target, append(opts, eventstore.WithBackoff(func() backoff.BackOff { return cancelling(cancel) }))...)
	return err
}

// withoutHosts returns the options for a network in which no name is found.
func withoutHosts(log *bytes.Buffer) []eventstore.Option {
	notFound := func(host string) error { return &net.DNSError{Err: "no such host", Name: host, IsNotFound: true} }
	return []eventstore.Option{
		eventstore.WithLogger(slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))),
		eventstore.WithLookup(func(_ context.Context, host string) ([]string, error) { return nil, notFound(host) }, nil),
		eventstore.WithDialer(func(_ context.Context, network, addr string) (net.Conn, error) {
			host, _, _ := net.SplitHostPort(addr)
			return nil, &net.OpError{Op: "dial", Net: network, Err: notFound(host)}
		}),
	}
}

func connectBriefly(t *testing.T, target string, log *bytes.Buffer) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err := eventstore.Connect(ctx, target, withoutHosts(log)...)
	return err
}

// hookLog implements all hooks except TraceCall, and stores a line for each call of a method.
type hookLog struct {
	mu    sync.Mutex
	lines []string
}

func (w *hookLog) record(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lines = append(w.lines, fmt.Sprintf(format, args...))
}

func (w *hookLog) take() []string {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	lines := w.lines
	w.lines = nil
	return lines
}

func (w *hookLog) OnDial(i eventstore.DialInfo)       { w.record("dial %s %v: %v", i.Addr, i.Took, i.Err) }
func (w *hookLog) OnConnect(i eventstore.ConnectInfo) { w.record("connect %s", i.Addr) }
func (w *hookLog) OnDisconnect(i eventstore.DisconnectInfo) {
	w.record("disconnect %s: %v", i.Addr, i.Err)
}
func (w *hookLog) OnCallStart(i eventstore.CallStartInfo) { w.record("start %s", i.Command) }
func (w *hookLog) OnCallEnd(i eventstore.CallEndInfo) {
	w.record("end %s at %s, attempts %d, sent %d, received %d, %v: %v", i.Command, i.Addr, i.Attempts, i.Sent, i.Received, i.Took, i.Err)
}

func (w *hookLog) OnHeartbeat(i eventstore.HeartbeatInfo) {
	w.record("heartbeat %s %v", i.Addr, i.RoundTrip)
}

func (w *hookLog) OnRetry(i eventstore.RetryInfo) {
	w.record("retry %s after %d and %v: %v", i.Command, i.Attempt, i.After, i.Err)
}

func (w *hookLog) OnLateFrame(i eventstore.LateFrameInfo) {
	w.record("late %s %s %d", i.Addr, i.Command, i.Bytes)
}

type dials func(eventstore.DialInfo)

func (d dials) OnDial(info eventstore.DialInfo) { d(info) }

// requestHook calls a function before each request of a client, with the number of that request.
type requestHook struct {
	count  atomic.Int64
	before func(request int64)
}

func (h *requestHook) OnCallStart(eventstore.CallStartInfo) { h.before(h.count.Add(1)) }

// onWriteEnd is a hook that is called after each append.
type onWriteEnd func()

func (f onWriteEnd) OnCallEnd(info eventstore.CallEndInfo) {
	if info.Command == messages.WriteEvents {
		f()
	}
}

// logFunc calls itself with each line of a log.
type logFunc func(line string)

func (f logFunc) Write(line []byte) (int, error) {
	f(string(line))
	return len(line), nil
}
