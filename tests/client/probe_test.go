package client_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

func TestAuthenticateChecksTheCredentialsAtConnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		srv, err := server.Start(server.Config{Listen: network.Listen})
		require.NoError(t, err)
		dialer := eventstore.WithDialer(network.Dial)
		good := strings.Replace(srv.URL(), "tcp://", "tcp://admin:changeit@", 1)
		c, err := eventstore.Connect(t.Context(), good, dialer, eventstore.WithAuthenticate())
		require.NoError(t, err)
		require.NoError(t, c.Ping(t.Context()))
		require.NoError(t, c.Close())

		begun := time.Now()
		_, err = eventstore.Connect(t.Context(), good+"?authenticate=true", dialer, eventstore.WithCredentials("admin", "s3cret"))
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		require.NotContains(t, err.Error(), "s3cret")
		require.Equal(t, 3*time.Second, time.Since(begun), "a new server may reject correct credentials for a while")

		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = eventstore.Connect(short, good, dialer, eventstore.WithAuthenticate(), eventstore.WithCredentials("admin", "s3cret"))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "the server rejected the credentials")

		_, err = eventstore.Connect(t.Context(), srv.URL(), dialer, eventstore.WithAuthenticate())
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.NoError(t, srv.Close())
	})
}

// A server that has just started rejects correct credentials. The client waits, so that Connect and calls after a
// reconnect do not fail.
func TestClientWaitsUntilTheServerKnowsItsUsers(t *testing.T) {
	for name, dropped := range map[string]bool{"it rejects requests": false, "it does not reply": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var known atomic.Bool
				l := &line{Network: scripted.Listen(t, fresh(&known, dropped))}
				begun := time.Now()
				later := func() {
					known.Store(false)
					time.AfterFunc(1700*time.Millisecond, func() { known.Store(true) })
				}
				later()
				c, err := eventstore.Connect(t.Context(), "tcp://a:b@"+scripted.Addr, eventstore.WithDialer(l.Dial), eventstore.WithAuthenticate())
				require.NoError(t, err)
				require.Equal(t, 2*time.Second, time.Since(begun))
				time.Sleep(time.Minute)
				later()
				begun = time.Now()
				l.cut()
				require.NoError(t, c.Ping(t.Context()))
				require.Equal(t, 2*time.Second, time.Since(begun))
				require.NoError(t, c.Close())
			})
		})
	}
}

// After the first reconnect the client waits 3 s for the server to accept the credentials. After later reconnects it
// waits only 500 ms.
func TestWrongCredentialsAreRetriedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var known atomic.Bool
		l := &line{Network: scripted.Listen(t, fresh(&known, false))}
		c, err := eventstore.Connect(t.Context(), "tcp://a:b@"+scripted.Addr, eventstore.WithDialer(l.Dial))
		require.NoError(t, err)
		for _, want := range []time.Duration{3 * time.Second, 500 * time.Millisecond} {
			time.Sleep(time.Minute)
			begun := time.Now()
			l.cut()
			synctest.Wait()
			require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrNotAuthenticated)
			require.Equal(t, want, time.Since(begun))
		}
		require.NoError(t, c.Close())
	})
}

// After a reconnect, the client also waits for a single node that is not ready. It waits longer than the 3 s for
// rejected credentials.
func TestClientWaitsForANodeThatStartsSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1")
		p.elect("n1")
		c, err := eventstore.Connect(t.Context(), "tcp://admin:changeit@n1:1113", eventstore.WithDialer(p.Dial))
		require.NoError(t, err)
		time.Sleep(time.Minute)
		p.set(func(n map[string]*playedNode) { n["n1"].state, n["n1"].unknown = "Unknown", true })
		p.cut("n1")
		time.AfterFunc(30*time.Second, func() {
			p.set(func(n map[string]*playedNode) { n["n1"].state, n["n1"].unknown = "Leader", false })
		})
		begun := time.Now()
		_, err = c.Append(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, err)
		require.LessOrEqual(t, time.Since(begun), 40*time.Second)
		require.NoError(t, c.Close())
	})
}

// onFirstDial calls its function after the first successful connection attempt.
type onFirstDial struct {
	once sync.Once
	do   func()
}

func (h *onFirstDial) OnDial(info eventstore.DialInfo) {
	if info.Err == nil {
		h.once.Do(h.do)
	}
}

func TestAClientThatHasWaitedForTheServerWaitsForItsUsers(t *testing.T) {
	for name, more := range map[string][]eventstore.Option{"eager": nil, "lazy": {eventstore.WithLazyConnect()}} {
		t.Run(name, func(t *testing.T) {
			whileDown(t, func(t *testing.T, srv *eventstoretest.Server, url string) {
				var loading sync.WaitGroup
				defer loading.Wait()
				loadUsers := &onFirstDial{do: func() {
					loading.Go(func() {
						time.Sleep(time.Second)
						assert.NoError(t, srv.Admin(t).CreateUser(t.Context(), admin.NewUser{Login: "shop", FullName: "Shop", Password: "secret"}))
					})
				}}
				time.AfterFunc(time.Second, srv.Accept)
				c, err := eventstore.Connect(t.Context(), url, append([]eventstore.Option{
					eventstore.WithDialer(srv.Dial), eventstore.WithHooks(loadUsers), eventstore.WithCredentials("shop", "secret"),
				}, more...)...)
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()
				_, err = c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
				require.NoError(t, err)
			})
		})
	}
}

func TestAWrongPasswordDoesNotFailAConnectThatHasWaited(t *testing.T) {
	for _, limit := range []time.Duration{2 * time.Second, time.Minute} {
		t.Run(limit.String(), func(t *testing.T) {
			whileDown(t, func(t *testing.T, srv *eventstoretest.Server, url string) {
				time.AfterFunc(time.Millisecond, srv.Accept)
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()
				c, err := eventstore.Connect(ctx, url, eventstore.WithDialer(srv.Dial), eventstore.WithCredentials("nobody", "wrong"))
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()
				_, err = c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
				require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
			})
		})
	}
}

func TestAShortTimeoutDoesNotHideAWrongPassword(t *testing.T) {
	whileDown(t, func(t *testing.T, srv *eventstoretest.Server, url string) {
		time.AfterFunc(time.Millisecond, srv.Accept)
		_, err := eventstore.Connect(t.Context(), url, eventstore.WithDialer(srv.Dial), eventstore.WithCredentials("nobody", "wrong"),
			eventstore.WithAuthenticate(), eventstore.WithTimeout(1200*time.Millisecond))
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
	})
}

// A new cluster has no users until its first leader has created them. Until then, the client ignores the replies
// NotAuthenticated and NotReady.
func TestConnectWaitsForANewCluster(t *testing.T) {
	for _, elected := range []time.Duration{time.Second, 8 * time.Second, time.Minute} {
		for _, authenticate := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				p := playNodes(t, "n1", "n2", "n3")
				p.set(func(nodes map[string]*playedNode) {
					for _, n := range nodes {
						n.state, n.unknown, n.gossip = "Unknown", true, "Unknown n1, Unknown n2, Unknown n3"
					}
				})
				time.AfterFunc(elected, func() {
					p.elect("n2")
					time.AfterFunc(240*time.Millisecond, func() { // as on a recorded cluster
						p.set(func(nodes map[string]*playedNode) {
							for _, n := range nodes {
								n.unknown = false
							}
						})
					})
				})
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				opts := []eventstore.Option{eventstore.WithDialer(p.Dial)}
				if authenticate {
					opts = append(opts, eventstore.WithAuthenticate())
				}
				begun := time.Now()
				c, err := eventstore.Connect(ctx, p.target(), opts...)
				require.NoError(t, err)
				_, err = c.Append(ctx, "s", eventstore.Any, numbered(1))
				require.NoError(t, err)
				require.LessOrEqual(t, time.Since(begun), elected+10*time.Second)
				require.Equal(t, "n2:1113", c.State().Addr)
				require.NoError(t, c.Close())
			})
		}
	}
}

func firstNode(c *server.Cluster) string { return c.NodeURL(0) }

// A new cluster has neither a leader nor users. A client that connects through gossip waits for both. A client of a
// single node does so with WithAuthenticate or WithLazyConnect.
func TestConnectToANewEmbeddedCluster(t *testing.T) {
	for name, tt := range map[string]struct {
		target func(c *server.Cluster) string
		opts   []eventstore.Option
	}{
		"gossip":                        {target: (*server.Cluster).URL},
		"gossip, credentials checked":   {target: (*server.Cluster).URL, opts: []eventstore.Option{eventstore.WithAuthenticate()}},
		"gossip, lazy":                  {target: (*server.Cluster).URL, opts: []eventstore.Option{eventstore.WithLazyConnect()}},
		"one node, lazy":                {target: firstNode, opts: []eventstore.Option{eventstore.WithLazyConnect()}},
		"one node, credentials checked": {target: firstNode, opts: []eventstore.Option{eventstore.WithAuthenticate()}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				nodes, err := server.StartCluster(3, server.Config{Listen: network.Listen})
				require.NoError(t, err)
				defer func() { require.NoError(t, nodes.Close()) }()
				began := time.Now()
				c, err := eventstore.Connect(t.Context(), tt.target(nodes),
					append(slices.Clone(tt.opts), eventstore.WithDialer(network.Dial), eventstore.WithCredentials("admin", "changeit"))...)
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()
				_, err = c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
				require.NoError(t, err)
				require.LessOrEqual(t, time.Since(began), 5*time.Second)
				leader, ok := nodes.Leader()
				require.True(t, ok)
				require.Equal(t, nodes.NodeURL(leader), "tcp://"+c.State().Addr)
			})
		})
	}
}

// A new cluster of servers from 20.6 on waits before it elects its first leader, and has no users until then. Its nodes
// reject correct credentials and do not say that they are not ready. Connect waits for the leader, and then for the
// users.
func TestConnectToANewClusterThatChecksRightsFirst(t *testing.T) {
	for name, leader := range map[string]string{"the connected node leads": "n1", "another node leads": "n2"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := playNodes(t, "n1", "n2", "n3")
				p.set(func(nodes map[string]*playedNode) {
					for _, n := range nodes {
						n.state, n.unknown, n.strict, n.gossip = "Unknown", true, true, "DiscoverLeader n1, Manager n2, Initializing n3"
					}
				})
				began := time.Now()
				time.AfterFunc(4*time.Second, func() { p.elect(leader) })
				time.AfterFunc(6*time.Second, func() {
					p.set(func(nodes map[string]*playedNode) {
						for _, n := range nodes {
							n.unknown = false
						}
					})
				})
				c := p.connect(eventstore.WithAuthenticate())
				require.Equal(t, leader+":1113", c.State().Addr)
				require.LessOrEqual(t, time.Since(began), 7*time.Second)
				_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
				require.NoError(t, err)
			})
		})
	}
}

// The node is not ready until the first election, and has its users a second later.
func TestAnElectionDoesNotUseUpTheWaitForUsers(t *testing.T) {
	for _, election := range []time.Duration{4 * time.Second, 6500 * time.Millisecond, 20 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			srv, began := eventstoretest.Run(t, eventstoretest.InMemory()), time.Now()
			srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				switch {
				case f.Login != "" && time.Since(began) < election+time.Second:
					return eventstoretest.NotAuthenticated()
				case f.Command == messages.ReadEvent && time.Since(began) < election:
					return eventstoretest.NotReady()
				}
				return eventstoretest.Pass
			})
			_, err := srv.Client(t, eventstore.WithLazyConnect()).Append(t.Context(), "s", eventstore.NoStream, numbered(1))
			require.NoError(t, err, election)
		})
	}
}

// With wrong credentials for a cluster, Connect fails after 3 s.
func TestWrongCredentialsForACluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n1")
		p.set(func(nodes map[string]*playedNode) {
			for _, n := range nodes {
				n.unknown = true // for all logins
			}
		})
		begun := time.Now()
		_, err := eventstore.Connect(t.Context(), p.target(), eventstore.WithDialer(p.Dial), eventstore.WithAuthenticate())
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		require.Equal(t, 3*time.Second, time.Since(begun))
		c := p.connect()
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrNotAuthenticated)
	})
}

// When the cluster has a leader, wrong credentials are reported after the same time as before.
func TestWrongCredentialsForAClusterWithALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2")
		p.elect("n1")
		p.set(func(nodes map[string]*playedNode) { nodes["n1"].unknown = true })
		began := time.Now()
		_, err := eventstore.Connect(t.Context(), p.target(), eventstore.WithDialer(p.Dial), eventstore.WithAuthenticate())
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		require.Equal(t, 3*time.Second, time.Since(began))
	})
}
