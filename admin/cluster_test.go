package admin_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// withDialTimes has an Admin for three nodes, whose dials take these times. A connection ends with the context of the first
// node's dial, as that of a tunnel does.
func withDialTimes(t *testing.T, times [3]time.Duration, test func(t *testing.T, a *admin.Admin, connections *atomic.Int64)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		nodes.Elect(2)
		var connections atomic.Int64
		a, err := admin.New(nodes.URL(), eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			id := slices.IndexFunc([]int{0, 1, 2}, func(id int) bool { return strings.HasSuffix(nodes.HTTPURL(id), addr) })
			_ = pause.For(ctx, times[id]) // the dial returns the error
			c, err := nodes.Dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			connections.Add(1)
			if id == 0 {
				context.AfterFunc(ctx, func() { _ = c.Close() })
			}
			return c, nil
		}))
		require.NoError(t, err)
		test(t, a, &connections)
	})
}

func TestARequestGetsPastNodesThatDropPackets(t *testing.T) {
	const slow, silent = 5 * time.Second, time.Hour
	for times, want := range map[[3]time.Duration]time.Duration{
		{silent, 0, 0}:      7 * time.Second,
		{silent, silent, 0}: 10500 * time.Millisecond,
		{slow, slow, slow}:  slow,
	} {
		withDialTimes(t, times, func(t *testing.T, a *admin.Admin, connections *atomic.Int64) {
			began := time.Now()
			_, err := a.Users(t.Context())
			require.NoError(t, err)
			require.Equal(t, want, time.Since(began))
			require.EqualValues(t, 1, connections.Load())
		})
	}
}

// With one of three nodes down, the shutdown of another would cost the majority.
func TestNoOtherNodeGetsTheShutdownOfASilentOne(t *testing.T) {
	withDialTimes(t, [3]time.Duration{time.Hour}, func(t *testing.T, a *admin.Admin, connections *atomic.Int64) {
		require.ErrorIs(t, a.Scavenge(t.Context()), eventstore.ErrTimeout)
		require.ErrorIs(t, a.Shutdown(t.Context()), eventstore.ErrTimeout)
		require.Zero(t, connections.Load())
	})
}

func TestARequestThatMayHaveArrivedGoesToNoOtherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		nodes.Elect(2)
		nodes.Pause(0)
		a, err := admin.New(nodes.URL(), eventstore.WithDialer(nodes.Dial))
		require.NoError(t, err)
		err = a.CreateUser(t.Context(), admin.NewUser{Login: "ann", FullName: "Ann", Password: "secret"})
		require.True(t, eventstore.MaybeApplied(err), err)
	})
}

func TestTheTLSKeysApplyIfOnlyHTTPHasTLS(t *testing.T) {
	nodes := eventstoretest.Cluster(t, 1, eventstoretest.WithServer(server.Config{Dialect: server.Dialect2310()}))
	ping := func(more string) error {
		a, err := admin.New(strings.Replace(nodes.URL(), "tls=true", "gossip=https", 1) + more)
		require.NoError(t, err)
		return a.Ping(t.Context())
	}
	require.NoError(t, ping(""))
	require.ErrorContains(t, ping("&tlsServerName=other.example"), "not other.example; connect by one of its names")
}

func TestGroupsAreReadAtTheTranslatedAddressOfTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: server.Dialect50()}))
		s := &fixture{T: t, client: cluster.Client(t)}
		s.append("jobs", 3)
		s.create("jobs", "g")
		inside, err := admin.New(cluster.URL(), eventstore.WithDialer(cluster.Dial))
		require.NoError(t, err)
		gossip, err := inside.Gossip(t.Context())
		require.NoError(t, err)
		follower := gossip.Members[slices.IndexFunc(gossip.Members, func(m admin.Member) bool { return m.State == "Slave" })]
		seed := net.JoinHostPort(follower.ExternalHTTPIP, strconv.Itoa(follower.ExternalHTTPPort))

		behindNAT := eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			advertised, isTranslated := strings.CutPrefix(addr, "nat-")
			if !isTranslated && addr != seed {
				t.Errorf("the advertised address %s was dialed", addr)
			}
			return cluster.Dial(ctx, network, advertised)
		})
		open := func(translate func(string) (string, error)) *admin.Admin {
			a, err := admin.New("discover://admin:changeit@"+seed, behindNAT, eventstore.WithAddressTranslation(translate))
			require.NoError(t, err)
			return a
		}

		s.admin = open(func(addr string) (string, error) { return "nat-" + addr, nil })
		groups, err := s.admin.Groups(t.Context())
		require.NoError(t, err)
		require.Len(t, groups, 1)
		require.Equal(t, "3", lagOf(s.group("jobs", "g")))

		errUnknown := errors.New("not one of our nodes")
		refusing := open(func(string) (string, error) { return "", errUnknown })
		_, err = refusing.Groups(t.Context())
		require.ErrorIs(t, err, errUnknown)
		_, err = refusing.Group(t.Context(), "jobs", "g")
		require.ErrorIs(t, err, errUnknown)
	})
}

func TestAFollowerListsTheGroupsOfItsLeaderOrFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		nodes.Elect(0)
		require.NoError(t, persistent.Create(t.Context(), nodes.Client(t), "orders", "billing", persistent.DefaultSettings()))
		a, err := admin.New(nodes.HTTPURL(1), eventstore.WithCredentials("admin", "changeit"), eventstore.WithDialer(nodes.Dial))
		require.NoError(t, err)
		for _, stream := range []string{"", "orders"} {
			groups, err := a.GroupsOf(t.Context(), stream)
			require.NoError(t, err)
			require.Len(t, groups, 1)
		}
		_, err = a.Group(t.Context(), "orders", "billing")
		require.NoError(t, err)

		nodes.Kill(0)
		nodes.Kill(2)
		for _, wait := range []time.Duration{0, time.Minute} {
			time.Sleep(wait)
			_, err = a.Groups(t.Context())
			require.ErrorAs(t, err, new(*admin.StatusError))
		}
	})
}

// The server refuses the name, as a real 5.0 does, and a proxy needs it.
func TestAdminReachesAServerByItsName(t *testing.T) {
	srv, err := server.Start(server.Config{HTTP: "127.0.0.1:0"})
	require.NoError(t, err)
	defer func() { require.NoError(t, srv.Close()) }()
	node, err := url.Parse(srv.HTTPURL())
	require.NoError(t, err)
	routes := http.NewServeMux()
	routes.Handle("db.test/", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(node) }})
	proxy := httptest.NewServer(routes)
	defer proxy.Close()

	for _, addr := range []string{node.Host, proxy.Listener.Addr().String()} {
		dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
		a, err := admin.New("discover://admin:changeit@db.test:2113", eventstore.WithDialer(dial))
		require.NoError(t, err)
		users, err := a.Users(t.Context())
		require.NoError(t, err)
		require.NotEmpty(t, users)
	}
}
