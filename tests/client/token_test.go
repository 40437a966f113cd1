package client_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// startTokenServer returns the address of a server that takes the token "valid" for the administrator, and refuses all
// other logins.
func startTokenServer(t *testing.T) string {
	t.Helper()
	srv, err := server.Start(server.Config{Dialect: plain261()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	var h2c http.Protocols
	h2c.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: &h2c}
	t.Cleanup(transport.CloseIdleConnections)
	proxy := &httputil.ReverseProxy{Transport: transport, FlushInterval: -1, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: hostOf(srv.HTTPURL())})
		if r.In.Header.Get("Authorization") != "" {
			r.Out.SetBasicAuth("admin", "changeit")
		}
	}}
	front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if login := r.Header.Get("Authorization"); login != "" && login != "Bearer valid" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	front.Config.Protocols = &h2c
	front.Start()
	t.Cleanup(front.Close)
	return hostOf(front.URL)
}

func TestATokenReplacesThePassword(t *testing.T) {
	node := startTokenServer(t) + "?tls=false"
	var token atomic.Value
	token.Store("valid")
	withToken := eventstore.WithTokenFunc(func(context.Context) (string, error) { return token.Load().(string), nil })
	appendThrough(t, "kurrentdb://admin:changeit@"+node, withToken)

	c, err := eventstore.Connect(t.Context(), "kurrentdb://"+node+"&authenticate=true", withToken)
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	token.Store("expired")
	_, err = c.LastEvent(t.Context(), "orders")
	require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
	token.Store("")
	_, err = c.LastEvent(t.Context(), "orders")
	require.ErrorContains(t, err, "WithTokenFunc: want a token")
	token.Store("valid")
	_, err = c.LastEvent(t.Context(), "orders")
	require.NoError(t, err)
}

func TestATokenNeedsGRPCAndTLS(t *testing.T) {
	withToken := eventstore.WithTokenFunc(func(context.Context) (string, error) { return "t", nil })
	for target, says := range map[string]string{"tls://node": "requires a gRPC connection string", "kurrentdb://node?tls=false": "use TLS"} {
		_, err := eventstore.Connect(t.Context(), target, withToken, eventstore.WithDialer(memnet.New().Dial))
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, says)
	}
}

// tokenServer is a server that takes each token that begins with "good" for the administrator, and refuses other logins.
// It is also the log of its clients.
type tokenServer struct {
	*httptest.Server

	mu     sync.Mutex
	logins map[string]bool
	log    strings.Builder
}

func newTokenServer(t *testing.T) *tokenServer {
	t.Helper()
	srv, err := server.Start(server.Config{Dialect: plain261()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	var h2c, both http.Protocols
	h2c.SetUnencryptedHTTP2(true)
	both.SetUnencryptedHTTP2(true)
	both.SetHTTP1(true)
	transport := &http.Transport{Protocols: &h2c}
	t.Cleanup(transport.CloseIdleConnections)
	proxy := &httputil.ReverseProxy{Transport: transport, FlushInterval: -1, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: hostOf(srv.HTTPURL())})
		if r.In.Header.Get("Authorization") != "" {
			r.Out.SetBasicAuth("admin", "changeit")
		}
	}, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)}
	s := &tokenServer{logins: map[string]bool{}}
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		login := r.Header.Get("Authorization")
		if login != "" {
			s.mu.Lock()
			s.logins[login] = true
			s.mu.Unlock()
		}
		if login != "" && !strings.HasPrefix(login, "Bearer good") {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	s.Config.Protocols = &both
	s.Start()
	t.Cleanup(s.Close)
	return s
}

func (s *tokenServer) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.Write(b)
}

// seen returns the headers Authorization since its last call, and the whole log.
func (s *tokenServer) seen() (logins map[string]bool, log string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	logins, s.logins = s.logins, map[string]bool{}
	return logins, s.log.String()
}

// connect returns a client that is anonymous unless opts say otherwise.
func (s *tokenServer) connect(t *testing.T, host string, opts ...eventstore.Option) *eventstore.Client {
	t.Helper()
	log := slog.New(slog.NewTextHandler(s, &slog.HandlerOptions{Level: slog.LevelDebug}))
	c, err := eventstore.Connect(t.Context(), "kurrentdb://"+host+"?tls=false", append(opts, eventstore.WithLogger(log))...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

type callWithOption struct {
	name string
	do   func(eventstore.CallOption) error
}

// callsWithOptions returns each kind of call that takes options, in an order in which they succeed.
func callsWithOptions(ctx context.Context, c *eventstore.Client) []callWithOption {
	type option = eventstore.CallOption
	events := []eventstore.EventData{{Type: "placed"}, {Type: "paid"}}
	only := func(_ any, err error) error { return err }
	read := func(stream string) func(option) error {
		return func(o option) error {
			for _, err := range c.ReadStream(ctx, stream, eventstore.Start, o, eventstore.PageSize(1), eventstore.Limit(3)) {
				if err != nil {
					return err
				}
			}
			return nil
		}
	}
	return []callWithOption{
		{"Authenticate", func(o option) error { return c.Authenticate(ctx, o) }},
		{"Append", func(o option) error { return only(c.Append(ctx, "a", eventstore.Any, events, o)) }},
		{"AppendAsync", func(o option) error { return only(c.AppendAsync(ctx, "a", eventstore.Any, events, o).Wait(ctx)) }},
		{"AppendStreams", func(o option) error {
			return only(c.AppendStreams(ctx, []eventstore.StreamAppend{
				{Stream: "b", Expected: eventstore.Any, Events: events}, {Stream: "c", Expected: eventstore.Any, Events: events},
			}, o))
		}},
		{"ReadStream", read("a")},
		{"ReadAll", read(eventstore.AllStreams)},
		{"LastEvent", func(o option) error { return only(c.LastEvent(ctx, "a", o)) }},
		{"SetMetadata", func(o option) error {
			return only(c.SetMetadata(ctx, "a", eventstore.Any, eventstore.StreamMetadata{MaxCount: 9}, o))
		}},
		{"Metadata", func(o option) error { return only(c.Metadata(ctx, "a", o)) }},
		{"Call", func(o option) error { return only(c.Call(ctx, messages.Raw(messages.Authenticate, nil), o)) }},
		{"subscription", func(o option) error {
			sub, err := subscription.Open(ctx, c, subscription.Config{Stream: "a", CallOptions: []option{o}})
			if err != nil {
				return err
			}
			defer func() { _ = sub.Close() }()
			return only(sub.Recv(ctx))
		}},
		{"persistent.Create", func(o option) error { return persistent.Create(ctx, c, "a", "g", persistent.DefaultSettings(), o) }},
		{"persistent.Join", func(o option) error {
			sub, err := persistent.Join(ctx, c, persistent.Config{Stream: "a", Group: "g", CallOptions: []option{o}})
			if err != nil {
				return err
			}
			m, err := sub.Recv(ctx)
			if err == nil {
				err = m.Ack(ctx)
			}
			if closed := sub.Close(); err == nil { //nolint:contextcheck // Close takes none
				err = closed
			}
			return err
		}},
		{"persistent.Delete", func(o option) error { return persistent.Delete(ctx, c, "a", "g", o) }},
		{"Delete", func(o option) error { return only(c.Delete(ctx, "b", eventstore.Any, o)) }},
		{"HardDelete", func(o option) error { return only(c.HardDelete(ctx, "c", eventstore.Any, o)) }},
	}
}

// A call sends only its own token, and no error or log message contains it.
func TestEachCallSendsOnlyItsOwnToken(t *testing.T) {
	s := newTokenServer(t)
	c := s.connect(t, hostOf(s.URL))
	used := map[string]bool{}
	for _, call := range callsWithOptions(t.Context(), c) {
		token := "good-s3cret-" + call.name + strings.Repeat("x", 3000) // longer than a password can be
		require.NoError(t, call.do(eventstore.AsToken(token+"\n")), call.name)
		logins, _ := s.seen()
		require.Contains(t, logins, "Bearer "+token, call.name)
		for login := range logins { // a late request of an earlier call is possible
			require.True(t, used[login] || login == "Bearer "+token, call.name)
		}
		used["Bearer "+token] = true

		err := call.do(eventstore.AsToken("bad-s3cret"))
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated, call.name)
		require.NotContains(t, fmt.Sprintf("%+v %#v", err, err), "s3cret", call.name)
		used["Bearer bad-s3cret"] = true

		_, err = c.LastEvent(t.Context(), eventstore.AllStreams)
		require.ErrorIs(t, err, eventstore.ErrAccessDenied, "the client is still anonymous after %s", call.name)
	}
	_, log := s.seen()
	require.NotContains(t, log, "s3cret")
}

func TestAppendsWithDifferentTokensShareNoRequest(t *testing.T) {
	ctx, s := t.Context(), newTokenServer(t)
	own := eventstore.WithTokenFunc(func(context.Context) (string, error) { return "good-client", nil })
	c := s.connect(t, hostOf(s.URL), own, eventstore.WithBatches(true))
	require.NoError(t, c.Authenticate(ctx), "the token of the client can be checked")
	isBad := func(i int) bool { return i%7 == 3 }
	var pending []*eventstore.PendingWrite
	var want []string
	for i := range 140 { // runs of three with one token, and more tokens than the bridge keeps calls for
		token := "good" + strconv.Itoa(i/3)
		if isBad(i) {
			token = "bad"
		} else {
			want = append(want, strconv.Itoa(i))
		}
		pending = append(pending, c.AppendAsync(ctx, "a", eventstore.Any, []eventstore.EventData{{Type: strconv.Itoa(i)}}, eventstore.AsToken(token)))
	}
	for i, p := range pending {
		if _, err := p.Wait(ctx); isBad(i) {
			require.ErrorIs(t, err, eventstore.ErrNotAuthenticated, i)
		} else {
			require.NoError(t, err, i)
		}
	}
	var got []string
	for e, err := range c.ReadStream(ctx, "a", eventstore.Start) {
		require.NoError(t, err)
		got = append(got, e.Event.Type)
	}
	require.Equal(t, want, got)
}

func TestSubscriptionsKeepTheirTokenAfterAReconnect(t *testing.T) {
	ctx, s := t.Context(), newTokenServer(t)
	c := s.connect(t, hostOf(s.URL))
	as := func(name string) []eventstore.CallOption {
		return []eventstore.CallOption{eventstore.AsToken("good-" + name)}
	}
	sub, err := subscription.Open(ctx, c, subscription.Config{Stream: "$secret", CallOptions: as("reader")})
	require.NoError(t, err)
	defer func() { require.NoError(t, sub.Close()) }()
	group, err := persistent.CreateAndJoin(ctx, c, persistent.Config{Stream: "$secret", Group: "g", CallOptions: as("worker")}, persistent.DefaultSettings())
	require.NoError(t, err)
	defer func() { _ = group.Close() }()

	s.seen()
	s.CloseClientConnections()
	_, err = c.AppendOne(ctx, "$secret", eventstore.NoStream, eventstore.EventData{Type: "placed"}, as("writer")...)
	require.NoError(t, err)
	_, err = sub.Recv(ctx)
	require.NoError(t, err)
	_, err = group.Recv(ctx)
	require.NoError(t, err)
	logins, _ := s.seen()
	require.Equal(t, map[string]bool{"Bearer good-reader": true, "Bearer good-worker": true, "Bearer good-writer": true}, logins)
}

func TestTheTokenOfACallIsNotSentOverTCP(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(srv.Dial))
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	calls := append(callsWithOptions(t.Context(), c), callWithOption{"StartTransaction", func(o eventstore.CallOption) error {
		_, err := c.StartTransaction(t.Context(), "a", eventstore.Any, o)
		return err
	}})
	for _, call := range calls {
		err := call.do(eventstore.Options(eventstore.AsToken("s3cret")))
		require.ErrorIs(t, err, eventstore.ErrArgument, call.name)
		require.ErrorContains(t, err, "AsToken needs a gRPC connection string", call.name)
		require.NotContains(t, err.Error(), "s3cret")
	}
}

func TestAnInvalidTokenOfACall(t *testing.T) {
	s := newTokenServer(t)
	c := s.connect(t, hostOf(s.URL))
	for _, token := range []string{"", "Bearer s3cret", "s3cret\r\nHost: x", "s3creté", strings.Repeat("s3cret", 3000)} {
		err := c.Authenticate(t.Context(), eventstore.AsToken(token))
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.NotContains(t, err.Error(), "s3cret")
	}
	require.NoError(t, c.Authenticate(t.Context(), eventstore.AsToken(strings.Repeat("good", 4<<10))), "the longest token")
}

// Without TLS, a token is not sent to another machine.
func TestTheTokenOfACallNeedsTLS(t *testing.T) {
	s := newTokenServer(t)
	toServer := eventstore.WithDialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, hostOf(s.URL))
	})
	c := s.connect(t, "node.test:1", toServer)
	for _, call := range callsWithOptions(t.Context(), c) {
		err := call.do(eventstore.AsToken("good"))
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated, call.name)
		require.ErrorContains(t, err, "use TLS", call.name)
	}
	a, err := admin.New("http://node.test:1", toServer)
	require.NoError(t, err)
	err = a.AsToken("good").Ping(t.Context())
	require.ErrorIs(t, err, eventstore.ErrArgument)
	require.ErrorContains(t, err, "use TLS")
	logins, _ := s.seen()
	require.Empty(t, logins)
}

func TestAdminReadsStreamsWithTheTokenOfTheCall(t *testing.T) {
	ctx, s := t.Context(), newTokenServer(t)
	c := s.connect(t, hostOf(s.URL))
	require.NoError(t, persistent.Create(ctx, c, "a", "g", persistent.DefaultSettings(), eventstore.AsToken("good")))
	a, err := admin.New(s.URL, eventstore.WithCredentials("other", "password"))
	require.NoError(t, err)
	for _, base := range []*admin.Admin{a, a.AsToken("bad"), a.WithClient(c, eventstore.As("other", "password"))} {
		s.seen()
		g, err := base.AsToken("good-ann").Group(ctx, "a", "g")
		require.NoError(t, err)
		_, known := g.Parked()
		require.True(t, known)
		logins, _ := s.seen()
		require.Equal(t, map[string]bool{"Bearer good-ann": true}, logins)
	}
}
