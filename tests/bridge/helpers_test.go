package bridge_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"iter"
	"log/slog"
	"net"
	"net/http"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/client/bridge"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// world is an embedded server on a network in memory, with a client for each protocol.
type world struct {
	network   *memnet.Network
	dialect   server.Dialect
	server    *server.Server
	grpc, tcp *es.Client
}

// onServers runs a test in a bubble for each of the two kinds of gRPC that the embedded server speaks.
func onServers(t *testing.T, test func(*testing.T, *world)) {
	t.Helper()
	for name, dialect := range map[string]server.Dialect{"23.10": server.Dialect50(), "26.1": server.Dialect261()} {
		dialect.TLS = false
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, newWorld(t, dialect)) }) })
	}
}

func newWorld(t *testing.T, dialect server.Dialect) *world {
	t.Helper()
	w := &world{network: memnet.New(), dialect: dialect}
	var err error
	w.server, err = server.Start(server.Config{Listen: w.network.Listen, Dialect: dialect})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, w.server.Close()) })
	w.grpc, w.tcp = connect(t, w.network, grpcTarget(w.server.HTTPURL())), connect(t, w.network, w.server.AdminURL())
	return w
}

func hostOf(url string) string {
	_, host, _ := strings.Cut(url, "://")
	return strings.TrimSuffix(host, "/")
}

func grpcTarget(url string) string { return "kurrentdb://admin:changeit@" + hostOf(url) + "?tls=false" }

func connect(t *testing.T, n *memnet.Network, target string, opts ...es.Option) *es.Client {
	t.Helper()
	c, err := es.Connect(t.Context(), target, append([]es.Option{es.WithDialer(n.Dial), es.WithLogger(slog.New(slog.DiscardHandler))}, opts...)...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// startAnother starts an empty server on the same network, and returns its HTTP address.
func (w *world) startAnother(t *testing.T) string {
	t.Helper()
	s, err := server.Start(server.Config{Listen: w.network.Listen, Dialect: w.dialect})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return hostOf(s.HTTPURL())
}

// proxy starts a proxy in front of the server.
func (w *world) proxy(t *testing.T, limits grpcproxy.Limits) *grpcproxy.Proxy {
	t.Helper()
	return grpcproxy.Start(t, w.network.Dial, hostOf(w.server.HTTPURL()), limits)
}

// behind returns a client that is connected to a proxy.
func behind(t *testing.T, p *grpcproxy.Proxy, opts ...es.Option) *es.Client {
	t.Helper()
	c := connect(t, nil, scriptedTarget, append(opts, es.WithDialer(p.Dial))...)
	synctest.Wait()
	return c
}

func events(n, size int) []es.EventData {
	all := make([]es.EventData, n)
	for i := range all {
		all[i] = es.EventData{Type: "t", Data: make([]byte, size), Metadata: []byte("m")}
	}
	return all
}

func write(t *testing.T, c *es.Client, stream string, n int) es.WriteResult {
	t.Helper()
	result, err := c.Append(t.Context(), stream, es.Any, events(n, 1))
	require.NoError(t, err)
	return result
}

func collect(t *testing.T, read iter.Seq2[es.ResolvedEvent, error]) (all []es.Checkpoint) {
	t.Helper()
	for e, err := range read {
		require.NoError(t, err)
		all = append(all, e.Checkpoint())
		require.Less(t, len(all), 1000, "the read does not end")
	}
	return all
}

// socketKey is the key of the net.Conn in the context of a call.
type socketKey struct{}

// scriptedCall is a call of a scripted node.
type scriptedCall struct {
	*http.Request
	w http.ResponseWriter
}

func (c scriptedCall) receive(m proto.Message) bool {
	size, err := rpc.ReadHead(c.Body, new([rpc.HeadSize]byte))
	b := make([]byte, size)
	if err == nil {
		_, err = io.ReadFull(c.Body, b)
	}
	return err == nil && proto.Unmarshal(b, m) == nil
}

func (c scriptedCall) send(all ...proto.Message) {
	for _, m := range all {
		b, _ := rpc.AppendMessage(nil, m)
		_, _ = c.w.Write(b)
	}
	_ = http.NewResponseController(c.w).Flush()
}

func (c scriptedCall) readOptions() *rpcpb.ReadRequest_Options {
	var m rpcpb.ReadRequest
	c.receive(&m)
	return m.GetOptions()
}

// script has the functions of a node by the names of their methods. nil is the status OK.
type script map[string]func(scriptedCall) *rpc.Status

const (
	scriptedAddr   = "node:2113"
	scriptedTarget = "kurrentdb://admin:changeit@node:2113?tls=false"
)

// startScripted starts a node with a version.
func startScripted(t *testing.T, version string, s script) *memnet.Network {
	t.Helper()
	n := memnet.New()
	serveHTTP(t, n, true, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", rpc.ContentType)
		c, status := scriptedCall{r, w}, new(rpc.Status)
		switch method := path.Base(r.URL.Path); {
		case r.URL.Path == "/event_store.client.gossip.Gossip/Read":
			c.send(&rpcpb.Gossip{})
		case s[method] != nil:
			if ended := s[method](c); ended != nil {
				status = ended
			}
		case method == "GetSupportedMethods":
			c.send(&rpcpb.Features{Version: version})
		case method == "Read":
			c.send(notFound)
		}
		status.Write(w.Header(), http.TrailerPrefix)
	})
	return n
}

func serveHTTP(t *testing.T, n *memnet.Network, http2 bool, h http.HandlerFunc) {
	t.Helper()
	l, err := n.Listen("tcp", scriptedAddr)
	require.NoError(t, err)
	s := &http.Server{Handler: h, Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxConcurrentStreams: 100}, ReadHeaderTimeout: time.Minute}
	s.ConnContext = func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, socketKey{}, c) }
	s.Protocols.SetUnencryptedHTTP2(http2)
	s.Protocols.SetHTTP1(!http2)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(func() {
		_ = s.Close()
		time.Sleep(time.Minute) // virtual: the handlers end
	})
}

var (
	notFound     = &rpcpb.ReadReply{Content: &rpcpb.ReadReply_NotFound{}}
	confirmation = &rpcpb.ReadReply{Content: &rpcpb.ReadReply_Confirmation_{}}
	accessDenied = rpc.NewStatus(rpc.PermissionDenied, "Access Denied", "exception", "access-denied")
	notLeader    = rpc.NewStatus(rpc.NotFound, "Leader info available", "exception", "not-leader", "leader-endpoint-host", "other", "leader-endpoint-port", "2113")
)

func caughtUp(at *rpcpb.ReadReply_CaughtUp) *rpcpb.ReadReply {
	return &rpcpb.ReadReply{Content: &rpcpb.ReadReply_CaughtUp_{CaughtUp: at}}
}

func lastNumber(n uint64) *rpcpb.ReadReply {
	return &rpcpb.ReadReply{Content: &rpcpb.ReadReply_LastNumber{LastNumber: n}}
}

func event(number uint64, data string) *rpcpb.ReadReply {
	at := 100 * (number + 1)
	record := &rpcpb.Record{Stream: &rpcpb.StreamName{Name: []byte("a")}, Number: number, Commit: at, Prepare: at, Data: []byte(data)}
	return &rpcpb.ReadReply{Content: &rpcpb.ReadReply_Event{Event: &rpcpb.Event{Event: record}}}
}

func written(to *rpcpb.BatchRequest) *rpcpb.BatchReply {
	return &rpcpb.BatchReply{Id: to.GetId(), Result: &rpcpb.BatchReply_Written{Written: &rpcpb.Written{Last: &rpcpb.Written_Number{}}}}
}

// peer exchanges frames with a bridge, as a client of the gateway does.
type peer struct {
	t      *testing.T
	nc     net.Conn
	frames *messages.Reader
}

func newPeer(t *testing.T, dial func(context.Context, string, string) (net.Conn, error), addr string) *peer {
	t.Helper()
	return newPeerWith(t, bridge.Config{Addr: addr, Dial: dial})
}

// newPeerWith adds the limits to cfg.
func newPeerWith(t *testing.T, cfg bridge.Config) *peer {
	t.Helper()
	cfg.Timeout = 10 * time.Second
	cfg.PingInterval, cfg.PingTimeout = time.Minute, time.Minute
	cfg.CallBuffer = 64 << 10
	b, err := bridge.Dial(t.Context(), cfg)
	require.NoError(t, err)
	client, served := b.Pipe()
	go func() { _ = b.Serve(served) }()
	t.Cleanup(func() { _ = client.Close() })
	require.NoError(t, client.SetDeadline(time.Now().Add(time.Hour)))
	return &peer{t, client, messages.NewReader(client, 1<<10)}
}

func (p *peer) send(id int, r messages.Request) {
	p.t.Helper()
	credentials, _ := messages.AppendCredentials(nil, "admin", "changeit")
	b, err := messages.AppendFrame(nil, messages.ID{byte(id), byte(id >> 8)}, credentials, r)
	require.NoError(p.t, err)
	_, err = p.nc.Write(b)
	require.NoError(p.t, err)
}

// next returns the body of the next frame, which must have this command.
func (p *peer) next(want messages.Command) messages.Reply {
	p.t.Helper()
	f, err := p.frames.Next()
	require.NoError(p.t, err)
	require.Equal(p.t, want.String(), f.Command.String(), "%q", f.Body)
	return messages.Reply{Command: f.Command, Body: f.Body}
}

func (p *peer) appendResult() messages.OperationResult {
	p.t.Helper()
	var m messages.AppendCompleted
	require.NoError(p.t, m.Decode(p.next(messages.WriteEventsCompleted).Body))
	return m.Result
}

// startTLS starts an embedded server that accepts only TLS, with a certificate that nobody trusts.
func startTLS(t *testing.T) *memnet.Network {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	template := &x509.Certificate{DNSNames: []string{"node"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	n := memnet.New()
	s, err := server.Start(server.Config{
		Listen: n.Listen, HTTP: scriptedAddr, Dialect: server.Dialect2310(),
		TLS: &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return n
}
