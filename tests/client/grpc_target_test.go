package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

func hostOf(url string) string {
	_, host, _ := strings.Cut(url, "://")
	return host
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

func plain261() server.Dialect {
	d := server.Dialect261()
	d.TLS = false
	return d
}

func TestGRPCTargetsFindTheirNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		dialer := eventstore.WithDialer(network.Dial)
		nodes, err := server.StartCluster(3, server.Config{Listen: network.Listen, Dialect: plain261()})
		require.NoError(t, err)
		defer func() { require.NoError(t, nodes.Close()) }()
		require.NoError(t, nodes.WaitReady(t.Context()))
		id, _ := nodes.Leader()
		leader, follower, other := hostOf(nodes.HTTPURL(id)), hostOf(nodes.HTTPURL((id+1)%3)), hostOf(nodes.HTTPURL((id+2)%3))
		seeds := "esdb://admin:changeit@" + follower + "," + other + "?tls=false"

		require.Equal(t, leader, appendThrough(t, seeds, dialer))
		require.Equal(t, leader, appendThrough(t, "kurrentdb+discover://admin:changeit@"+follower+"/?tls=false&gossipTimeout=5", dialer))
		require.Equal(t, leader, appendThrough(t, "kurrentdb://admin:changeit@"+follower+"?tls=false", dialer), "the follower names the leader")
		require.Contains(t, []string{follower, other}, appendThrough(t, seeds+"&nodePreference=follower", dialer))

		c, err := eventstore.Connect(t.Context(), seeds, dialer)
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		require.NoError(t, nodes.Kill(id))
		_, err = c.Append(t.Context(), "later", eventstore.NoStream, []eventstore.EventData{{Type: "placed"}})
		require.NoError(t, err)
		require.Contains(t, []string{follower, other}, c.State().Addr)
	})
}

// The server accepts only clients with the user certificate: for gossip, for gRPC and for package admin.
func TestAUserCertificate(t *testing.T) {
	certificate, trusted := newCertificate(t)
	user, userPEM := newCertificate(t)
	key, err := x509.MarshalPKCS8PrivateKey(user.PrivateKey)
	require.NoError(t, err)
	file := func(content []byte) string {
		name := filepath.Join(t.TempDir(), "file")
		require.NoError(t, os.WriteFile(name, content, 0o600))
		return url.QueryEscape(name)
	}
	users := x509.NewCertPool()
	users.AppendCertsFromPEM(userPEM)
	network := memnet.New()
	dialer := eventstore.WithDialer(network.Dial)
	srv, err := server.Start(server.Config{Listen: network.Listen, Dialect: server.Dialect261(), NoAuth: true, TLS: &tls.Config{
		MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{*certificate}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: users,
	}})
	require.NoError(t, err)
	defer func() { require.NoError(t, srv.Close()) }()

	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
	node := hostOf(srv.HTTPURL()) + "?tlsServerName=localhost"
	login := "&userCertFile=" + file(append([]byte("\uFEFF"), userPEM...)) + "&userKeyFile=" + file(keyPEM)
	for _, target := range []string{
		"kurrentdb://" + node + login + "&tlsCAFile=" + file(trusted),
		"kurrentdb+discover://" + node + login + "&tlsCAFile=" + file(certificate.Certificate[0]),
		"kurrentdb://" + node + login + "&tlsVerifyCert=false",
	} {
		appendThrough(t, target, dialer)
		a, err := admin.New(target, dialer)
		require.NoError(t, err)
		require.NoError(t, a.Ping(t.Context()))
	}
	a, err := admin.New("kurrentdb://"+node+"&tlsVerifyCert=false", dialer)
	require.NoError(t, err)
	require.Error(t, a.Ping(t.Context()))
	_, err = eventstore.Connect(t.Context(), "kurrentdb://"+node+login, dialer)
	require.ErrorIs(t, err, eventstore.ErrRefused, "the certificate of the server is checked by default")

	for target, says := range map[string]string{
		"tls://" + node + login: "key userCertFile requires a gRPC connection string",
		"kurrentdb://" + node + "&userCertFile=" + file(trusted) + "&userKeyFile=" + file(keyPEM): "want a certificate and its key",
		"kurrentdb://" + node + "&tlsCAFile=" + file([]byte("\xff\xfe-\x00")):                     "contains no certificate in PEM format",
		"kurrentdb://" + node + "&tlsCAFile=" + file(make([]byte, 1<<20+1)):                       "is larger than 1048576 bytes",
	} {
		_, err := eventstore.Connect(t.Context(), target, dialer)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, says)
	}
}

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
