package grpcapi_test

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

// client makes gRPC calls to a server on a network in memory.
type client struct {
	t         *testing.T
	server    *server.Server // nil for a node of a cluster
	network   *memnet.Network
	url       string
	transport *http.Transport
	header    http.Header
}

// start starts a server without TLS, and returns a client that is its administrator. It works in virtual time.
func start(t *testing.T, cfg server.Config) *client {
	t.Helper()
	network := memnet.New()
	cfg.Listen, cfg.Dialect.TLS = network.Listen, false
	s, err := server.Start(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	c := connect(t, network, s.HTTPURL())
	c.server = s
	return c
}

// connect returns a client that is the administrator of the server at an HTTP address.
func connect(t *testing.T, network *memnet.Network, address string) *client {
	t.Helper()
	transport := &http.Transport{DialContext: network.Dial, Protocols: new(http.Protocols), MaxConnsPerHost: 1}
	transport.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(transport.CloseIdleConnections)
	c := &client{t: t, network: network, url: address, transport: transport, header: http.Header{"Content-Type": {rpc.ContentType}}}
	return c.as("admin", "changeit")
}

// with returns a client that sends a header. An empty value removes it.
func (c client) with(name, value string) *client {
	c.header = c.header.Clone()
	if c.header.Set(name, value); value == "" {
		c.header.Del(name)
	}
	return &c
}

// as returns a client with other credentials, or without any for the login "".
func (c *client) as(login, password string) *client {
	r := http.Request{Header: http.Header{}}
	if login != "" {
		r.SetBasicAuth(login, password)
	}
	return c.with("Authorization", r.Header.Get("Authorization"))
}

// openCall is a call in progress.
type openCall struct {
	t       *testing.T
	cancel  context.CancelFunc
	body    *io.PipeWriter
	started chan struct{} // closed when reply or err is set
	reply   *http.Response
	err     error
}

// open begins a call of a method such as event_store.client.streams.Streams/Read, and sends its first requests.
func (c *client) open(method string, requests ...proto.Message) *openCall {
	c.t.Helper()
	ctx, cancel := context.WithCancel(c.t.Context())
	body, sender := io.Pipe()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url+"/"+method, body)
	require.NoError(c.t, err)
	r.Header = c.header
	o := &openCall{t: c.t, cancel: cancel, body: sender, started: make(chan struct{})}
	go func() {
		defer close(o.started)
		o.reply, o.err = c.transport.RoundTrip(r) //nolint:bodyclose // end closes it
	}()
	c.t.Cleanup(o.end)
	o.send(requests...)
	return o
}

// call makes a whole call, and decodes its last reply into reply, which may be nil.
func (c *client) call(method string, reply proto.Message, requests ...proto.Message) ending {
	c.t.Helper()
	o := c.open(method, requests...)
	defer o.end()
	o.closeSend()
	for o.receive(reply) {
		continue
	}
	return o.status()
}

// send sends requests. It ignores that the server has ended the call.
func (o *openCall) send(requests ...proto.Message) {
	o.t.Helper()
	for _, m := range requests {
		b, err := rpc.AppendMessage(nil, m)
		require.NoError(o.t, err)
		_, _ = o.body.Write(b)
	}
}

// closeSend tells the server that no more requests follow.
func (o *openCall) closeSend() { _ = o.body.Close() }

// receive decodes the next reply into m, which may be nil. It returns false at the end of the call.
func (o *openCall) receive(m proto.Message) bool {
	o.t.Helper()
	<-o.started
	require.NoError(o.t, o.err)
	size, err := rpc.ReadHead(o.reply.Body, new([rpc.HeadSize]byte))
	if err == io.EOF { //nolint:errorlint // a reader returns it as it is
		return false
	}
	require.NoError(o.t, err)
	b := make([]byte, size)
	_, err = io.ReadFull(o.reply.Body, b)
	require.NoError(o.t, err)
	if m != nil {
		require.NoError(o.t, proto.Unmarshal(b, m))
	}
	return true
}

// ending is the status of a call.
type ending struct {
	code     rpc.Code
	message  string
	trailers http.Header
}

// status returns how the call has ended. receive has returned false before.
func (o *openCall) status() ending {
	o.t.Helper()
	h := o.reply.Trailer
	if h.Get("Grpc-Status") == "" {
		h = o.reply.Header
	}
	code, err := strconv.Atoi(h.Get("Grpc-Status"))
	require.NoError(o.t, err)
	message, err := url.PathUnescape(h.Get("Grpc-Message"))
	require.NoError(o.t, err)
	return ending{rpc.Code(code), message, h}
}

// end cancels the call.
func (o *openCall) end() {
	o.cancel()
	_ = o.body.CloseWithError(context.Canceled)
	if <-o.started; o.reply != nil {
		_ = o.reply.Body.Close()
	}
}
