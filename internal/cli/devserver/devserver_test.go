package devserver

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// fixture is a server on a network in memory.
type fixture struct {
	*Server

	t       *testing.T
	network *memnet.Network
}

func start(t *testing.T, network *memnet.Network, cfg Config) fixture {
	t.Helper()
	cfg.Listen = network.Listen
	s, err := Start(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return fixture{s, t, network}
}

// run runs a test in virtual time.
func run(t *testing.T, name string, cfg Config, test func(t *testing.T, f fixture)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, start(t, memnet.New(), cfg)) })
	})
}

// connect returns a client for a connection string.
func (f fixture) connect(target string) *eventstore.Client {
	f.t.Helper()
	c, err := eventstore.Connect(f.t.Context(), target, eventstore.WithDialer(f.network.Dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, c.Close()) })
	return c
}

func (f fixture) client() *eventstore.Client { return f.connect(f.ConnectionString()) }

// add appends an event to order-1, and waits at most a minute.
func (f fixture) add(c *eventstore.Client, eventType string) error {
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	defer cancel()
	_, err := c.AppendOne(ctx, "order-1", eventstore.Any, eventstore.JSONEvent(eventType, 1))
	return err
}

// types returns the types of the events of a stream.
func (f fixture) types(c *eventstore.Client, stream string, opts ...eventstore.ReadOption) (types []string) {
	f.t.Helper()
	for e, err := range c.ReadStream(f.t.Context(), stream, eventstore.Start, opts...) {
		if err != nil {
			require.ErrorIs(f.t, err, eventstore.ErrStreamNotFound)
			break
		}
		types = append(types, e.Event.Type)
	}
	return types
}

func (f fixture) request(r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	f.Routes().ServeHTTP(w, r)
	return w
}

func (f fixture) post(path string) *http.Request {
	return httptest.NewRequestWithContext(f.t.Context(), http.MethodPost, "http://127.0.0.1"+path, http.NoBody)
}

// fault calls a route, which must succeed.
func (f fixture) fault(path string) (st state) {
	f.t.Helper()
	w := f.request(f.post(path))
	require.Equal(f.t, http.StatusOK, w.Code, "%s: %s", path, w.Body)
	require.NoError(f.t, json.Unmarshal(w.Body.Bytes(), &st))
	return st
}

// rejects requires a request to fail.
func (f fixture) rejects(r *http.Request, status int, text string) {
	f.t.Helper()
	w := f.request(r)
	var reply struct{ Error string }
	require.NoError(f.t, json.Unmarshal(w.Body.Bytes(), &reply))
	require.Contains(f.t, reply.Error, text, r.URL)
	require.Equal(f.t, status, w.Code, reply.Error)
}

// setups are the kinds of servers.
var setups = map[string]Config{
	"single": {Faults: true}, "TLS": {Faults: true, TLS: true}, "cluster": {Faults: true, Cluster: 3}, "cluster with TLS": {Faults: true, Cluster: 3, TLS: true},
}

func TestTheConnectionStringWorks(t *testing.T) {
	for name, cfg := range setups {
		run(t, name, cfg, func(t *testing.T, f fixture) {
			c := f.client()
			require.NoError(t, f.add(c, "placed"))
			synctest.Wait()
			time.Sleep(time.Second) // a cluster replicates the links
			require.Equal(t, []string{"placed"}, f.types(c, "$ce-order"))
			require.Equal(t, []string{"placed"}, f.indexed(c))

			err := f.add(f.connect(strings.Replace(f.ConnectionString(), "admin:changeit@", "", 1)), "anonymous")
			if cfg.TLS {
				require.ErrorIs(t, err, eventstore.ErrAccessDenied)
			} else {
				require.NoError(t, err)
			}
		})
	}
}

func TestWithTLSGossipHasNoIPAddress(t *testing.T) {
	run(t, "cluster", setups["cluster with TLS"], func(t *testing.T, f fixture) {
		a, err := admin.New(f.LeaderURL(), eventstore.WithDialer(f.network.Dial))
		require.NoError(t, err)
		gossip, err := a.Gossip(t.Context())
		require.NoError(t, err)
		require.Len(t, gossip.Members, 3)
		for _, m := range gossip.Members {
			require.Contains(t, f.ConnectionString(), fmt.Sprint("localhost:", m.ExternalHTTPPort))
			require.Equal(t, "localhost", m.ExternalHTTPIP)
		}
	})
}

func TestCloseRemovesTheCertificate(t *testing.T) {
	run(t, "TLS", Config{TLS: true}, func(t *testing.T, f fixture) {
		require.FileExists(t, f.identity.CAFile)
		require.NoError(t, f.Close())
		_, err := os.Stat(f.certDir)
		require.ErrorIs(t, err, os.ErrNotExist)
	})
}

func TestPorts(t *testing.T) {
	const standard = "kurrentdb://127.0.0.1:2113?tls=false"
	port := func(p int) *int { return &p }
	run(t, "the standard ones first", Config{}, func(t *testing.T, first fixture) {
		require.Equal(t, standard, first.ConnectionString())
		require.NoError(t, first.add(first.connect("tcp://admin:changeit@127.0.0.1:1113"), "placed"), "the default of the command")

		second := start(t, first.network, Config{})
		require.NotEqual(t, standard, second.ConnectionString())
		require.Empty(t, second.types(second.client(), "order-1"))

		_, err := Start(t.Context(), Config{Port: port(StandardPort - PortStep), Cluster: 3, Listen: first.network.Listen})
		require.ErrorContains(t, err, "127.0.0.1:2113")
		require.ErrorContains(t, err, "choose another port with --port")
	})
	run(t, "a free one", Config{Port: port(0)}, func(t *testing.T, f fixture) {
		require.NotEqual(t, standard, f.ConnectionString())
		l, err := f.network.Listen("tcp", "127.0.0.1:1113")
		require.NoError(t, err)
		defer func() { require.NoError(t, l.Close()) }()
		require.Equal(t, standard, start(t, f.network, Config{}).ConnectionString(), "although the port for TCP is in use")
	})
	run(t, "those of a cluster", Config{Port: port(3000), Cluster: 3}, func(t *testing.T, f fixture) {
		require.Equal(t, "kurrentdb://127.0.0.1:3000,127.0.0.1:3010,127.0.0.1:3020?tls=false", f.ConnectionString())
	})
}

func TestACanceledStartReturnsNoServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		s, err := Start(ctx, Config{Cluster: 3, Listen: memnet.New().Listen})
		require.ErrorIs(t, err, context.Canceled)
		require.Nil(t, s, "the server is closed, so Start must not return it")
	})
}
