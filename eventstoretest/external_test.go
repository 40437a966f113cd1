package eventstoretest_test

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// failure returns why Run fails the test, or "".
func failure(t *testing.T, opts ...eventstoretest.Option) string {
	t.Helper()
	fake := &tb{TB: t}
	fake.run(func() { eventstoretest.Run(fake, opts...) })
	return fake.fatal
}

func TestExternalReplacesDev(t *testing.T) {
	for name, opts := range map[string][]eventstoretest.Option{
		"gRPC":          {eventstoretest.Dev()},
		"gRPC with TLS": {eventstoretest.Dev(), eventstoretest.TLS()},
		"TCP":           {eventstoretest.ForceEmbedded()},
		"TCP with TLS":  {eventstoretest.ForceEmbedded(), eventstoretest.TLS()},
	} {
		t.Run(name, func(t *testing.T) {
			other := eventstoretest.Run(t, opts...)
			srv := eventstoretest.Run(t, eventstoretest.External(other.DirectURL()+"\r\n"), eventstoretest.Dev(), eventstoretest.Projections())
			require.False(t, srv.Embedded())
			client := srv.Client(t)
			appendOne(t, client, "a", eventstore.NoStream)
			srv.Cut()
			appendOne(t, client, "a", 0)
			requireEvents(t, other, "a", 2)
		})
	}
}

func TestRunSaysWhenItIgnoresTheEnvironment(t *testing.T) {
	named := eventstoretest.Run(t, eventstoretest.Dev()).DirectURL()
	other := eventstoretest.Run(t, eventstoretest.Dev()).DirectURL()
	t.Setenv(environment, named)
	for _, c := range []struct {
		option     eventstoretest.Option
		isEmbedded bool
		reason     string
	}{
		{eventstoretest.Dev(), true, "Dev"},
		{eventstoretest.IDs(1), true, "IDs"},
		{eventstoretest.External("\r\n"), true, "External"},
		{eventstoretest.External(other), false, "External"},
		{eventstoretest.External(named), false, ""},
		{eventstoretest.Projections(), false, ""},
	} {
		fake := &tb{TB: t}
		var isEmbedded bool
		fake.run(func() { isEmbedded = eventstoretest.Run(fake, c.option).Embedded() })
		require.Empty(t, fake.fatal)
		require.Equal(t, c.isEmbedded, isEmbedded, c.reason)
		if c.reason == "" {
			require.NotContains(t, fake.log(), environment)
		} else {
			require.Contains(t, fake.log(), "ignores "+environment+", because it uses "+c.reason)
		}
	}
}

func TestAnOptionOfTheEmbeddedServerFailsBesideExternal(t *testing.T) {
	const nobody = "kurrentdb://admin:secret@127.0.0.1:1?tls=false"
	for name, option := range map[string]eventstoretest.Option{
		"Clock":         eventstoretest.Clock(time.Now),
		"ForceEmbedded": eventstoretest.ForceEmbedded(),
		"IDs":           eventstoretest.IDs(1),
		"InMemory":      eventstoretest.InMemory(),
		"TLS":           eventstoretest.TLS(),
		"WithServer":    eventstoretest.WithServer(server.Config{}),
	} {
		text := failure(t, option, eventstoretest.External(nobody))
		require.Contains(t, text, " "+name)
		require.NotContains(t, text, "secret")
		require.Empty(t, failure(t, option, eventstoretest.External("")))
	}
	fake := &tb{TB: t}
	fake.run(func() { eventstoretest.Cluster(fake, 3, eventstoretest.External(nobody)) })
	require.Contains(t, fake.fatal, "remove External")
}

func TestDerivedAddressesKeepTheTLSSettings(t *testing.T) {
	other := eventstoretest.Run(t, eventstoretest.Dev(), eventstoretest.TLS())
	named, err := url.Parse(other.DirectURL())
	require.NoError(t, err)
	trusted := named.RawQuery
	for query, want := range map[string]string{
		trusted: "tlsCAFile=",
		"tlsVerifyCert=false&nodePreference=leader": "tlsVerifyCert=false",
		trusted + "&tlsServerName=localhost":        "tlsServerName=localhost",
	} {
		named.RawQuery = query
		for _, http := range []string{"", "https://" + named.Host} {
			t.Setenv(environment, named.String())
			t.Setenv(string(testenv.HTTP), http)
			srv := eventstoretest.Run(t)
			require.Equal(t, "https://"+named.Host, srv.HTTPURL())
			_, err = srv.Admin(t).Info(t.Context())
			require.NoError(t, err, query)

			require.Contains(t, srv.GRPCURL(), want)
			client, err := eventstore.Connect(t.Context(), srv.GRPCURL())
			require.NoError(t, err, query)
			require.NoError(t, client.Close())
		}
	}
}

func TestTheHTTPAddressOfAnotherServerIsNotUsed(t *testing.T) {
	first := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	overTCP, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, overTCP.Close()) })
	overGRPC := eventstoretest.Run(t, eventstoretest.Dev())

	t.Setenv(environment, first.DirectURL())
	t.Setenv(string(testenv.HTTP), first.HTTPURL())
	require.Empty(t, eventstoretest.Run(t, eventstoretest.External(overTCP.URL())).HTTPURL())
	require.Equal(t, overGRPC.HTTPURL(), eventstoretest.Run(t, eventstoretest.External(overGRPC.DirectURL())).HTTPURL())

	t.Setenv(environment, "")
	t.Setenv(string(testenv.HTTP), overTCP.HTTPURL()+"\r\n")
	require.Equal(t, overTCP.HTTPURL(), eventstoretest.Run(t, eventstoretest.External(overTCP.URL())).HTTPURL())
}

func TestAWrongPortFailsAtOnce(t *testing.T) {
	other := eventstoretest.Run(t, eventstoretest.Dev())
	text := failure(t, eventstoretest.External(strings.Replace(other.HTTPURL(), "http", "tcp", 1)))
	require.Contains(t, text, "this port speaks HTTP")
	require.NotContains(t, text, "seconds")
}

// container is a network in virtual time with a server, whose connections go to broken until it has started.
type container struct {
	eventstoretest.Network
	server  *eventstoretest.Server
	broken  func() (net.Conn, error)
	started atomic.Bool
	dials   atomic.Int32
}

func newContainer(t *testing.T, broken func() (net.Conn, error), opts ...eventstoretest.Option) *container {
	t.Helper()
	c := &container{Network: memnet.New(), broken: broken}
	c.server = eventstoretest.Run(t, append(opts, eventstoretest.ForceEmbedded(), eventstoretest.OnNetwork(c.Network))...)
	return c
}

func (c *container) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c.dials.Add(1)
	if !c.started.Load() {
		return c.broken()
	}
	return c.Network.Dial(ctx, network, addr)
}

// options name the server with a connection string that the process has not seen.
func (c *container) options(t *testing.T, user *url.Userinfo) []eventstoretest.Option {
	t.Helper()
	u, err := url.Parse(c.server.URL())
	require.NoError(t, err)
	u.User = user
	u.RawQuery = strings.TrimPrefix(u.RawQuery+"&name="+uuid.NewString(), "&")
	return []eventstoretest.Option{eventstoretest.OnNetwork(c), eventstoretest.External(u.String())}
}

var admin = url.UserPassword("admin", "changeit")

func refusing() (net.Conn, error) { return nil, syscall.ECONNREFUSED }

func closing() (net.Conn, error) {
	client, docker := memnet.Pipe()
	return client, docker.Close()
}

func silent() (net.Conn, error) {
	client, _ := memnet.Pipe()
	return client, nil
}

func TestRunWaitsForAServerThatStarts(t *testing.T) {
	for how, broken := range map[string]func() (net.Conn, error){"refusing": refusing, "closing": closing, "silent": silent} {
		for protocol, opts := range map[string][]eventstoretest.Option{
			"TCP":           nil,
			"TCP with TLS":  {eventstoretest.TLS()},
			"gRPC":          {eventstoretest.Dev()},
			"gRPC with TLS": {eventstoretest.Dev(), eventstoretest.TLS()},
		} {
			t.Run(how+" "+protocol, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newContainer(t, broken, opts...)
					time.AfterFunc(45*time.Second, func() { c.started.Store(true) })
					began := time.Now()
					srv := eventstoretest.Run(t, c.options(t, admin)...)
					require.WithinRange(t, time.Now(), began.Add(45*time.Second), began.Add(56*time.Second))
					appendOne(t, srv.Client(t), "a", eventstore.NoStream)
				})
			})
		}
	}
}

func TestRunWaitsUntilARequestIsServed(t *testing.T) {
	for i, fault := range []eventstoretest.Fault{eventstoretest.NotReady(), eventstoretest.NotAuthenticated(), eventstoretest.Cut} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newContainer(t, nil)
				c.started.Store(true)
				ready := time.Now().Add(25 * time.Second)
				c.server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == messages.ReadEvent && time.Now().Before(ready) {
						return fault
					}
					return eventstoretest.Pass
				})
				eventstoretest.Run(t, c.options(t, admin)...)
				require.WithinRange(t, time.Now(), ready, ready.Add(10*time.Second))
			})
		})
	}
}

func TestTheMinuteCountsOnce(t *testing.T) {
	for protocol, opts := range map[string][]eventstoretest.Option{"TCP": nil, "gRPC": {eventstoretest.Dev()}} {
		t.Run(protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newContainer(t, refusing, opts...)
				options := c.options(t, admin)
				began := time.Now()
				text := failure(t, options...)
				require.Contains(t, text, "cannot connect")
				require.Contains(t, text, "connection refused")
				require.NotContains(t, text, "changeit")
				require.Equal(t, time.Minute, time.Since(began))

				c.dials.Store(0)
				require.Contains(t, failure(t, options...), "connection refused")
				require.Equal(t, time.Minute, time.Since(began))
				require.EqualValues(t, 1, c.dials.Load())

				c.started.Store(true)
				require.Empty(t, failure(t, options...))

				c.started.Store(false)
				time.AfterFunc(45*time.Second, func() { c.started.Store(true) })
				require.Empty(t, failure(t, options...), "after an answer, the next container on this port gets a new minute")
			})
		})
	}
}

func TestAccessDeniedIsAnAnswerAndAWrongPasswordIsNot(t *testing.T) {
	for protocol, opts := range map[string][]eventstoretest.Option{
		"TCP":  {eventstoretest.WithServer(server.Config{Dialect: server.Dialect2310()})},
		"gRPC": {eventstoretest.Dev(), eventstoretest.TLS()},
	} {
		t.Run(protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newContainer(t, nil, opts...)
				c.started.Store(true)
				began := time.Now()
				anonymous := eventstoretest.Run(t, c.options(t, nil)...)
				require.Less(t, time.Since(began), time.Second)
				_, err := anonymous.Client(t).LastEvent(t.Context(), "a")
				require.ErrorIs(t, err, eventstore.ErrAccessDenied)

				text := failure(t, c.options(t, url.UserPassword("admin", "secret"))...)
				require.Contains(t, text, eventstore.ErrNotAuthenticated.Error())
				require.Contains(t, text, "check the user and the password")
				require.NotContains(t, text, "secret")
			})
		})
	}
}

// Servers before 20.6 do not report the name.
func TestAConsumerOverTCPHasItsName(t *testing.T) {
	for want, dialect := range map[string]server.Dialect{"pöd-1": server.Dialect20(), "": server.Dialect50()} {
		srv := eventstoretest.Run(t, eventstoretest.WithServer(server.Config{Dialect: dialect}))
		if strings.HasPrefix(srv.URL(), "kurrentdb") {
			t.Skipf("NOT TESTED with %s", testenv.GRPC)
		}
		client := srv.Client(t, eventstore.WithName("pöd-1"))
		sub, err := persistent.CreateAndJoin(t.Context(), client, persistent.Config{Stream: "orders", Group: "mail"}, persistent.DefaultSettings())
		require.NoError(t, err)
		group, err := srv.Admin(t).Group(t.Context(), "orders", "mail")
		require.NoError(t, err)
		require.Len(t, group.Consumers, 1)
		require.Equal(t, want, group.Consumers[0].Name)
		require.NoError(t, sub.Close())
	}
}
