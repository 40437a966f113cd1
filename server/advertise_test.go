package server_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

// outside is a network in which a name leads to the servers, as for clients outside of their container.
type outside struct {
	*memnet.Network
	mu    sync.Mutex
	names int // how often the name was used
}

const advertised = "events.example"

func (o *outside) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	if host == advertised {
		o.mu.Lock()
		o.names++
		o.mu.Unlock()
	}
	return o.Dial(ctx, network, net.JoinHostPort("127.0.0.1", port))
}

// TestClientsConnectToTheAdvertisedHost checks gossip, and the reply of a follower that names the leader.
func TestClientsConnectToTheAdvertisedHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := &outside{Network: memnet.New()}
		c, err := server.StartCluster(3, server.Config{Listen: network.Listen, AdvertiseHost: advertised})
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		require.NoError(t, c.WaitReady(t.Context()))
		leader, ok := c.Leader()
		require.True(t, ok)
		for _, target := range []string{c.URL(), c.NodeURL((leader + 1) % 3)} {
			network.names = 0
			client, err := eventstore.Connect(t.Context(), target, eventstore.WithDialer(network.dial))
			require.NoError(t, err)
			_, err = client.Append(t.Context(), "s", eventstore.Any, []eventstore.EventData{{Type: "t"}})
			require.NoError(t, err)
			require.NoError(t, client.Close())
			require.Positive(t, network.names, target)
		}
	})
}

// TestASingleServerAdvertisesItsHost listens on every interface, as in a container.
func TestASingleServerAdvertisesItsHost(t *testing.T) {
	network := &outside{Network: memnet.New()}
	s, err := server.Start(server.Config{Listen: network.Listen, AdvertiseHost: advertised})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	require.Contains(t, s.URL(), "127.0.0.1", "it is for this machine")
	_, port, err := net.SplitHostPort(s.HTTPURL()[len("http://"):])
	require.NoError(t, err)
	ask := func(host string) (int, string) {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+net.JoinHostPort(host, port)+"/gossip", http.NoBody)
		require.NoError(t, err)
		reply, err := (&http.Transport{DialContext: network.dial, DisableKeepAlives: true}).RoundTrip(r)
		require.NoError(t, err)
		defer func() { require.NoError(t, reply.Body.Close()) }()
		body, err := io.ReadAll(reply.Body)
		require.NoError(t, err)
		return reply.StatusCode, string(body)
	}
	status, gossip := ask(advertised)
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, gossip, `"externalTcpIp": "`+advertised+`"`)
	require.NotContains(t, gossip, "127.0.0.1")
	status, _ = ask("other.example")
	require.Equal(t, http.StatusBadRequest, status)

	for _, wrong := range []string{"events.example:2113", "http://events.example", "[::1]"} {
		_, err := server.Start(server.Config{Listen: network.Listen, AdvertiseHost: wrong})
		require.ErrorContains(t, err, "without a port")
	}
}

// TestHTTPSWithAConfigurationThatOffersHTTP2 uses configurations like that of autocert.
func TestHTTPSWithAConfigurationThatOffersHTTP2(t *testing.T) {
	web := httptest.NewUnstartedServer(http.NotFoundHandler())
	web.StartTLS()
	defer web.Close()
	offers := &tls.Config{Certificates: web.TLS.Certificates, NextProtos: []string{"h2", "http/1.1", "acme-tls/1"}}
	for name, cfg := range map[string]*tls.Config{
		"always":          offers,
		"HTTP/2 only":     {Certificates: web.TLS.Certificates, NextProtos: []string{"h2"}},
		"for each client": {GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return offers, nil }},
	} {
		t.Run(name, func(t *testing.T) {
			network := memnet.New()
			s, err := server.Start(server.Config{Listen: network.Listen, Dialect: server.Dialect20(), TLS: cfg})
			require.NoError(t, err)
			defer func() { require.NoError(t, s.Close()) }()
			trust := web.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
			trust.ServerName = "example.com"
			client := &http.Transport{DialContext: network.Dial, TLSClientConfig: trust, ForceAttemptHTTP2: true, DisableKeepAlives: true}
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.HTTPURL()+"/ping", http.NoBody)
			require.NoError(t, err)
			reply, err := client.RoundTrip(r)
			require.NoError(t, err)
			require.Equal(t, http.StatusOK, reply.StatusCode)
			require.NoError(t, reply.Body.Close())
		})
	}
	require.Equal(t, "h2", offers.NextProtos[0], "the configuration of the caller does not change")
}

func TestASingleServerAdvertisesItsPorts(t *testing.T) {
	cfg := server.Config{AdvertiseHTTPPort: 12113, AdvertiseTCPPort: 11113}
	_, gossip := askOnce(t, cfg, http.MethodGet, "localhost", "/gossip")
	for _, want := range []string{`"externalHttpPort": 12113`, `"serverPort": 12113`, `"externalTcpPort": 11113`, `"externalSecureTcpPort": 0`} {
		require.Contains(t, gossip, want)
	}

	cfg.Listen = memnet.New().Listen
	_, err := server.StartCluster(3, cfg)
	require.ErrorContains(t, err, "must be 0 in a cluster")
	cfg.AdvertiseTCPPort = 65536
	_, err = server.Start(cfg)
	require.ErrorContains(t, err, "got 65536")
}

func TestAnyHostAcceptsTheNameOfAService(t *testing.T) {
	status, _ := askOnce(t, server.Config{AnyHost: true}, http.MethodGet, "kurrentdb.db:2113", "/info")
	require.Equal(t, http.StatusOK, status)
}
