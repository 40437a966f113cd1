package main

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
)

// replicas are read handlers in memory, with a name service that knows those that run.
type replicas struct {
	got chan string

	mu      sync.Mutex
	running map[string]*bufconn.Listener // by IP address
	dials   atomic.Int64
}

func newReplicas() *replicas {
	return &replicas{got: make(chan string, 1), running: make(map[string]*bufconn.Listener)}
}

func (r *replicas) start(ip string, options ...grpc.ServerOption) (stop func()) {
	listener := bufconn.Listen(1 << 10)
	s := grpc.NewServer(append(options, grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		r.got <- ip
		return stream.SendMsg(&cospb.HandleReadSideResponse{Successful: true})
	}))...)
	go func() { _ = s.Serve(listener) }()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running[ip] = listener
	return func() {
		r.mu.Lock()
		delete(r.running, ip)
		r.mu.Unlock()
		s.Stop()
	}
}

func (r *replicas) lookup(context.Context, string) (ips []string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for ip := range r.running {
		ips = append(ips, ip)
	}
	if ips == nil {
		return nil, errors.New("no such host")
	}
	return ips, nil
}

func (r *replicas) dial(ctx context.Context, address string) (net.Conn, error) {
	r.dials.Add(1)
	ip, _, _ := net.SplitHostPort(address)
	r.mu.Lock()
	listener := r.running[ip]
	r.mu.Unlock()
	if listener == nil {
		return nil, net.ErrClosed
	}
	return listener.DialContext(ctx)
}

// connect returns a function that calls the handler and returns the address that has replied, or "".
func (r *replicas) connect(t *testing.T, pings keepaliveSettings) func() string {
	t.Helper()
	s := handlerSettings{host: "handler", port: 1, connections: 1, timeout: time.Minute, keepalive: pings}
	p, err := dialHandler(s, r.lookup, []grpc.DialOption{grpc.WithContextDialer(r.dial)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	return func() string {
		if p.Invoke(t.Context(), "/a/b", new(chiefpb.HandleReadSideRequest), new(chiefpb.HandleReadSideResponse)) != nil {
			return ""
		}
		return <-r.got
	}
}

// Under Compose and behind a headless Service, a handler that starts again has another address, and none in between.
func TestARestartedHandlerIsFoundAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplicas()
		stop, call := r.start("127.0.0.2"), r.connect(t, keepaliveSettings{})
		require.Equal(t, "127.0.0.2", call())
		stop()
		time.Sleep(3 * time.Minute)
		require.Empty(t, call())
		defer r.start("127.0.0.3")()
		time.Sleep(2 * time.Second)
		require.Equal(t, "127.0.0.3", call())

		defer r.start("127.0.0.4")()
		time.Sleep(lookupInterval + time.Second)
		require.ElementsMatch(t, []string{"127.0.0.3", "127.0.0.4"}, []string{call(), call()})
	})
}

// A server closes a connection that has more pings than it allows.
func TestADefaultServerAcceptsTheDefaultKeepalive(t *testing.T) {
	connections := func(pings keepaliveSettings, options ...grpc.ServerOption) (n int64) {
		synctest.Test(t, func(t *testing.T) {
			r := newReplicas()
			defer r.start("127.0.0.2", options...)()
			call := r.connect(t, pings)
			require.NotEmpty(t, call())
			time.Sleep(25 * time.Minute)
			require.NotEmpty(t, call())
			n = r.dials.Load()
		})
		return n
	}
	often := keepaliveSettings{enabled: true, time: 2 * time.Minute, timeout: time.Minute}
	require.EqualValues(t, 1, connections(keepaliveSettings{enabled: true, timeout: time.Minute}))
	require.Greater(t, connections(often), int64(1))
	require.EqualValues(t, 1, connections(often, grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Minute, PermitWithoutStream: true})))
}

// The default server closes the connection, so the client of the read handler has sent pings.
func TestReadHandlersHaveTheKeepalive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, sides := newReplicas(), new(readSides)
		defer r.start("127.0.0.2")()
		handler, err := sides.connect(readSideSettings{host: "127.0.0.2", port: 1, timeout: time.Minute},
			keepaliveSettings{enabled: true, time: time.Minute, timeout: time.Minute}, &telemetry{handler: []grpc.DialOption{grpc.WithContextDialer(r.dial)}})
		require.NoError(t, err)
		defer func() { require.NoError(t, sides.close()) }()
		require.NoError(t, handler(t.Context(), new(chiefpb.HandleReadSideRequest)))
		time.Sleep(10 * time.Minute)
		require.Greater(t, r.dials.Load(), int64(1))
	})
}

func TestTheLimitsOfBytes(t *testing.T) {
	environ := serveHandler(t, &texts{})
	n := start(t, append(environ, "CHIEF_MAX_STATE_BYTES=2000"))
	_, err := n.process(t.Context(), "7", "small")
	require.NoError(t, err)
	_, err = n.process(t.Context(), "7", strings.Repeat("a", 3000))
	require.Equal(t, codes.ResourceExhausted, status.Code(err), err)

	slow := &texts{commands: make(chan string, 1), proceed: make(chan struct{})}
	n = start(t, append(serveHandler(t, slow), "CHIEF_MAX_WAITING_BYTES=2000"))
	first := make(chan error, 1)
	go func() {
		_, err := n.process(t.Context(), "7", strings.Repeat("a", 3000))
		first <- err
	}()
	<-slow.commands
	_, err = n.process(t.Context(), "8", "second")
	require.Equal(t, codes.ResourceExhausted, status.Code(err), err)
	close(slow.proceed)
	require.NoError(t, <-first)

	n = start(t, environ)
	_, err = n.process(t.Context(), "7", strings.Repeat("a", importMaxStateBytes))
	require.ErrorContains(t, err, "the limit of "+strconv.Itoa(importMaxStateBytes), "chief import must know the default")

	// gRPC passes a command of more than 4 MiB on to the service only if states may be that large.
	large := strings.Repeat("a", maxCommand)
	_, err = n.process(t.Context(), "", large)
	require.Equal(t, codes.ResourceExhausted, status.Code(err), err)
	_, err = start(t, append(environ, "CHIEF_MAX_STATE_BYTES=5000000")).process(t.Context(), "", large)
	require.Equal(t, codes.InvalidArgument, status.Code(err), err)
}
