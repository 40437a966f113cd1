package gateway

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	gatewayAddr = "127.0.0.1:7113"
	expectAny   = int64(eventstore.Any)
)

// world is a gateway on a network in memory.
type world struct {
	*testing.T
	network *memnet.Network
	server  *server.Server // nil with a cluster
	gateway *Gateway
	stop    func()             // stops the gateway and waits for it
	log     locked.Text        // of the gateway
	line    line               // between the gateway and the server
	own     *eventstore.Client // see direct
	aged    atomic.Int64       // how far the clock of the server is ahead
}

// inWorld runs a test in virtual time, with a gateway in front of one server.
func inWorld(t *testing.T, cfg Config, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, network: memnet.New()}
		w.startServer()
		cfg.Target = "kurrentdb://127.0.0.1:2113?tls=false&keepAliveInterval=-1&" + cfg.Target
		w.startGateway(cfg)
		test(w)
	})
}

func (w *world) startServer() {
	dialect := server.Dialect261()
	dialect.TLS, dialect.NoAnonymous = false, false
	now := func() time.Time { return time.Now().Add(time.Duration(w.aged.Load())) }
	s, err := server.Start(server.Config{Listen: w.network.Listen, Now: now, HTTP: "127.0.0.1:2113", Dialect: dialect})
	require.NoError(w, err)
	w.Cleanup(func() { _ = s.Close() })
	w.server = s
}

func (w *world) startGateway(cfg Config) {
	cfg.MaxConnections, cfg.MaxSubscriptions = 12, 3
	cfg.Logger = slog.New(slog.NewTextHandler(&w.log, nil))
	dial := cfg.Dial
	if dial == nil {
		dial = w.network.Dial
	}
	cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		nc, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &lineConn{Conn: nc, line: &w.line, closed: make(chan struct{})}, nil
	}
	g, err := New(cfg)
	require.NoError(w, err)
	l, err := w.network.Listen("tcp", gatewayAddr)
	require.NoError(w, err)
	ctx, cancel := context.WithCancel(w.Context())
	ended := make(chan error, 1) // has capacity for the result
	go func() { ended <- g.Serve(ctx, l) }()
	w.gateway, w.stop = g, sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			w.Error(err)
		}
	})
	w.Cleanup(w.stop)
}

// connect returns our own client as an administrator. url is the gateway, or the TCP port of a server.
func (w *world) connect(url string, opts ...eventstore.Option) *eventstore.Client {
	opts = append(opts, eventstore.WithDialer(w.network.Dial), eventstore.WithCredentials("admin", "changeit"),
		eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	c, err := eventstore.Connect(w.Context(), url, opts...)
	require.NoError(w, err)
	w.Cleanup(func() { _ = c.Close() })
	return c
}

// direct returns a client of the TCP port of the server.
func (w *world) direct() *eventstore.Client {
	if w.own == nil {
		w.own = w.connect(w.server.URL())
	}
	return w.own
}

// maxAge is the $maxAge of streams. No test takes so long.
const maxAge = 1000 * time.Hour

// expire makes all events so far older than maxAge.
func (w *world) expire() { w.aged.Add(int64(2 * maxAge)) }

// logged checks the log, after the gateway has done all that it can.
func (w *world) logged(text string) {
	w.Helper()
	synctest.Wait()
	require.Contains(w, w.log.String(), text)
}

// line can hold back the replies of the server.
type line struct {
	mu   sync.Mutex
	held chan struct{} // closed by the function that hold returns
}

func (l *line) hold() (release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	held := make(chan struct{})
	l.held = held
	return func() { close(held) }
}

type lineConn struct {
	net.Conn
	line   *line
	once   sync.Once
	closed chan struct{} // closed by Close
}

func (c *lineConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.line.mu.Lock()
	held := c.line.held
	c.line.mu.Unlock()
	if held != nil && err == nil {
		select {
		case <-held:
		case <-c.closed:
			return 0, net.ErrClosed
		}
	}
	return n, err
}

func (c *lineConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// client sends single frames, as a foreign client does.
type client struct {
	w *world
	net.Conn
	frames     *messages.Reader
	login      string // user:password for each frame, or ""
	heartbeats int    // that next has answered
}

func (w *world) dial(login string) *client {
	nc, err := w.network.Dial(w.Context(), "tcp", gatewayAddr)
	require.NoError(w, err)
	w.Cleanup(func() { _ = nc.Close() })
	return &client{w: w, Conn: nc, frames: messages.NewReader(nc, 0), login: login}
}

const admin = "admin:changeit"

func (c *client) frame(id messages.ID, r messages.Request) []byte {
	var credentials []byte
	if user, password, ok := strings.Cut(c.login, ":"); ok {
		credentials, _ = messages.AppendCredentials(nil, user, password)
	}
	frame, err := messages.AppendFrame(nil, id, credentials, r)
	require.NoError(c.w, err)
	return frame
}

func (c *client) send(r messages.Request) messages.ID {
	c.w.Helper()
	id := messages.ID(uuid.New())
	_, err := c.Write(c.frame(id, r))
	require.NoError(c.w, err)
	return id
}

// next returns the next frame that is no heartbeat.
func (c *client) next() (messages.Frame, error) {
	for {
		f, err := c.frames.Next()
		if err != nil || f.Command != messages.HeartbeatRequest {
			return f, err
		}
		c.heartbeats++
		_, _ = c.Write(c.frame(f.ID, messages.Raw(messages.HeartbeatResponse, nil))) // the next read has the error
	}
}

// expect reads a reply, and decodes it into m unless that is nil.
func (c *client) expect(id messages.ID, command messages.Command, m proto.Message) string {
	c.w.Helper()
	f, err := c.next()
	require.NoError(c.w, err)
	require.Equal(c.w, command, f.Command, "%q", f.Body)
	require.Equal(c.w, id, f.ID)
	if m != nil {
		require.NoError(c.w, proto.UnmarshalOptions{AllowPartial: true}.Unmarshal(f.Body, m))
	}
	return string(f.Body)
}

// appended reads the reply to an append.
func (c *client) appended(id messages.ID) *pb.WriteEventsCompleted {
	c.w.Helper()
	m := new(pb.WriteEventsCompleted)
	c.expect(id, messages.WriteEventsCompleted, m)
	return m
}

// stores makes an append that must succeed, and returns the number of its last event.
func (c *client) stores(m *messages.Append) int64 {
	c.w.Helper()
	done := c.appended(c.send(m))
	require.Equal(c.w, messages.Success, done.GetResult())
	return done.GetLastEventNumber()
}

// expectEnd checks that the connection ends without a further reply.
func (c *client) expectEnd() {
	c.w.Helper()
	f, err := c.next()
	require.Error(c.w, err, "got %s", f.Command)
	_ = c.Close()
}

func (c *client) ping() {
	c.w.Helper()
	c.expect(c.send(messages.Raw(messages.Ping, nil)), messages.Pong, nil)
}

func appendOf(stream string, size int) *messages.Append {
	events := []messages.NewEvent{{ID: uuid.New(), Type: "t", Data: make([]byte, size)}}
	return &messages.Append{Stream: stream, Expected: expectAny, Events: events, RequireLeader: true}
}

func subscriptionTo(stream string) messages.Request {
	return messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: &stream, ResolveLinkTos: new(false)})
}

func (c *client) subscribe(stream string) messages.ID {
	c.w.Helper()
	id := c.send(subscriptionTo(stream))
	c.expect(id, messages.SubscriptionConfirmation, nil)
	return id
}
