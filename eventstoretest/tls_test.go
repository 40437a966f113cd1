package eventstoretest_test

import (
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// Clients with the targets of the server connect with TLS and trust its certificate. Other clients do not.
func TestTLS(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, eventstoretest.TLS(), network())
			other := eventstoretest.Run(t, eventstoretest.TLS(), network())
			for _, target := range []string{srv.URL(), srv.DirectURL()} {
				u, err := url.Parse(target)
				require.NoError(t, err)
				require.Equal(t, "tls", u.Scheme)
				c, err := eventstore.Connect(t.Context(), target, eventstore.WithDialer(srv.Dial))
				require.NoError(t, err)
				require.NoError(t, c.Authenticate(t.Context(), eventstore.As("admin", "changeit")))
				require.NoError(t, c.Close())

				u.RawQuery = ""
				_, err = eventstore.Connect(t.Context(), u.String(), eventstore.WithDialer(srv.Dial))
				require.ErrorContains(t, err, "set tlsCA or RootCAs")
				u.RawQuery = queryOf(t, other)
				_, err = eventstore.Connect(t.Context(), u.String(), eventstore.WithDialer(srv.Dial))
				require.ErrorIs(t, err, eventstore.ErrRefused)
				u.Scheme, u.RawQuery = "tcp", ""
				_, err = eventstore.Connect(t.Context(), u.String(), eventstore.WithDialer(srv.Dial))
				require.ErrorContains(t, err, "the server uses TLS on this port")
			}
		})
	}
}

func queryOf(t *testing.T, srv *eventstoretest.Server) string {
	t.Helper()
	u, err := url.Parse(srv.URL())
	require.NoError(t, err)
	return u.RawQuery
}

// Faults work with TLS, also in virtual time.
func TestFaultsUnderTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.TLS(), eventstoretest.InMemory())
		c := srv.Client(t)
		var appends atomic.Int32
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			switch {
			case f.Command == messages.WriteEvents && appends.Add(1) == 1:
				require.Equal(t, "admin", f.Login)
				return eventstoretest.CutAfter
			case f.Command == messages.WriteEventsCompleted && appends.Load() == 2:
				return eventstoretest.Delay(time.Second)
			}
			return eventstoretest.Pass
		})
		began := time.Now()
		r, err := c.Append(t.Context(), "s", eventstore.NoStream, []eventstore.EventData{{Type: "t", Data: make([]byte, 1<<20)}})
		require.NoError(t, err)
		require.Zero(t, r.First)
		require.GreaterOrEqual(t, time.Since(began), time.Second)
		require.EqualValues(t, 2, appends.Load())

		srv.Cut()
		require.NoError(t, c.Ping(t.Context()))
		srv.Pause()
		time.AfterFunc(time.Second, srv.Resume)
		require.NoError(t, c.Ping(t.Context()))
		srv.Refuse()
		srv.Cut()
		time.AfterFunc(time.Second, srv.Accept)
		require.NoError(t, c.Ping(t.Context()))
		time.Sleep(time.Hour) // time for heartbeats
		require.NoError(t, c.Ping(t.Context()))
		require.EqualValues(t, 3, c.Stats().Reconnects)
	})
}

// A client that does not finish the TLS handshake does not block other clients or the end of the test.
func TestClientWithoutTLSHandshake(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, eventstoretest.TLS(), network())
			u, err := url.Parse(srv.URL())
			require.NoError(t, err)
			silent, err := srv.Dial(t.Context(), "tcp", u.Host)
			require.NoError(t, err)
			t.Cleanup(func() { _ = silent.Close() })
			require.NoError(t, srv.Client(t).Ping(t.Context()))
		})
	}
}

// Servers from 20.6 on use TLS on every port.
func TestDialectWithTLS(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, eventstoretest.WithServer(server.Config{Dialect: server.Dialect2310()}), network())
			c := srv.Client(t)
			appendOne(t, c, "a", eventstore.NoStream)
			srv.Cut()
			appendOne(t, c, "a", 0)
			direct, err := eventstore.Connect(t.Context(), srv.DirectURL(), eventstore.WithDialer(srv.Dial))
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, direct.Close()) })
			appendOne(t, direct, "a", 1)
			users, err := srv.Admin(t).Users(t.Context())
			require.NoError(t, err)
			require.NotEmpty(t, users)
		})
	}
}

func TestClusterOfADialectWithTLS(t *testing.T) {
	nodes := eventstoretest.Cluster(t, 3, eventstoretest.WithServer(server.Config{Dialect: server.Dialect2310()}))
	appendOne(t, nodes.Client(t), "a", eventstore.NoStream)
	c, err := eventstore.Connect(t.Context(), nodes.NodeURL(nodes.Leader()))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	appendOne(t, c, "a", 0)
}

func TestRealServerWithTLS(t *testing.T) {
	another := eventstoretest.Run(t, eventstoretest.WithServer(server.Config{Dialect: server.Dialect2310()}))
	t.Setenv(environment, another.DirectURL())
	srv := eventstoretest.Run(t)
	require.False(t, srv.Embedded())
	require.Equal(t, another.DirectURL(), srv.DirectURL())
	require.Contains(t, srv.URL(), "tcp://admin:changeit@")
	c := srv.Client(t)
	appendOne(t, c, "a", eventstore.NoStream)
	srv.Cut()
	appendOne(t, c, "a", 0)

	untrusted, _, _ := strings.Cut(another.DirectURL(), "?")
	t.Setenv(environment, untrusted)
	fake := &tb{TB: t}
	fake.run(func() { eventstoretest.Run(fake) })
	require.Contains(t, fake.fatal, "set tlsCA or RootCAs")
}

// Without TLS in its target, a real server is connected without TLS. Only the clients use TLS.
func TestTLSBeforeARealServer(t *testing.T) {
	another := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	t.Setenv(environment, another.DirectURL())
	srv := eventstoretest.Run(t, eventstoretest.TLS())
	require.False(t, srv.Embedded())
	require.Equal(t, another.DirectURL(), srv.DirectURL())
	require.Contains(t, srv.URL(), "tls://admin:changeit@")
	require.NoError(t, srv.Client(t).Ping(t.Context()))
}
