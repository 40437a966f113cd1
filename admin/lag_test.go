package admin_test

import (
	"context"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// lagOf returns a string such as "7", "510+" or "510..900".
func lagOf(g *admin.Group) string {
	switch most, known := g.LagAtMost(); {
	case !g.LagIsLowerBound():
		return fmt.Sprint(g.Lag())
	case known:
		return fmt.Sprint(g.Lag(), "..", most)
	}
	return fmt.Sprint(g.Lag(), "+")
}

func TestLagOfAGroupWithoutConsumers(t *testing.T) {
	inBubble(t, func(t *testing.T, s *fixture) {
		begun := time.Now()
		s.append("jobs", 3000)
		s.create("jobs", "g")
		g := s.group("jobs", "g")
		require.Equal(t, "3000", lagOf(g))
		require.EqualValues(t, 2999, g.LastKnown)
		require.Zero(t, g.Checkpoint)
		require.WithinDuration(t, begun, g.OldestWaiting, 0)
		s.append("jobs", 700)
		require.Equal(t, "3700", lagOf(s.group("jobs", "g")))

		require.NoError(t, s.client.TruncateBefore(t.Context(), "jobs", 2500))
		s.create("jobs", "late")
		require.Equal(t, "1200", lagOf(s.group("jobs", "late")))
		_, err := s.client.Delete(t.Context(), "jobs", eventstore.Any)
		require.NoError(t, err)
		require.Equal(t, "480", lagOf(s.group("jobs", "late")), "its buffer is still delivered")
	})
}

// After a restart, 4.1 reports no checkpoint. Over an HTTP address, the embedded server is read with gRPC, and a real 4.1
// through its streams over HTTP.
func TestLagAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, server.Config{DB: t.TempDir()}, false)
		s.append("jobs", 5260)
		s.create("jobs", "g", func(c *persistent.Settings) { c.CheckpointMin = 1 })
		s.ack("jobs", "g", 5260)
		time.Sleep(time.Minute)
		written := time.Now()
		s.append("jobs", 2000)
		s.restart()
		time.Sleep(time.Second)
		s.append("jobs", 344)
		for _, a := range []*admin.Admin{s.admin, s.admin.WithClient(s.client), s.adminOf(fixtureHTTP), s.likeARealOldServer()} {
			s.admin = a
			g := s.group("jobs", "g")
			require.Equal(t, "2344", lagOf(g))
			require.Equal(t, eventstore.After(5259), g.Checkpoint)
			require.EqualValues(t, 5259, g.LastProcessed)
			require.WithinDuration(t, written, g.OldestWaiting, 0)
		}
	})
}

// The server does not store where a group with the start -1 has begun.
func TestLagOfAGroupAtTheMovingEnd(t *testing.T) {
	inBubble(t, func(t *testing.T, s *fixture) {
		s.append("jobs", 5489)
		settings := persistent.DefaultSettings()
		s.createAtTheMovingEnd("jobs", "g", settings)
		settings.LiveBuffer = 2000
		s.createAtTheMovingEnd("jobs", "large", settings)
		written := time.Now()
		s.append("jobs", 115)
		require.Equal(t, "115", lagOf(s.group("jobs", "g")))
		require.WithinDuration(t, written, s.group("jobs", "g").OldestWaiting, 0)
		s.append("jobs", 1000)
		require.Equal(t, "500+", lagOf(s.group("jobs", "g")))
		require.Equal(t, "1115", lagOf(s.group("jobs", "large")))
	})
}

// One message holds the checkpoint, and 1,499 after it are acknowledged.
func TestLagBehindAStuckMessage(t *testing.T) {
	inBubble(t, func(t *testing.T, s *fixture) {
		written := time.Now()
		s.append("jobs", 20)
		time.Sleep(time.Minute)
		s.append("jobs", 2980)
		s.create("jobs", "g")
		s.consume("jobs", "g", 1500, func(i int, m *persistent.Message) error {
			if i == 0 {
				return nil
			}
			return m.Ack(t.Context())
		})
		g := s.group("jobs", "g")
		require.Equal(t, "1501", lagOf(g))
		require.WithinDuration(t, written, g.OldestWaiting, 0)
		s.append("jobs", 1000)
		require.Equal(t, "2501..4000", lagOf(s.group("jobs", "g")))
	})
}

// The last three acknowledgements are too few for a checkpoint. Their events must not look like ones that wait.
func TestLagAfterTheLastConsumerHasLeft(t *testing.T) {
	inBubble(t, func(t *testing.T, s *fixture) {
		s.create("jobs", "g")
		for _, count := range []int{900, 3} {
			s.append("jobs", count)
			s.ack("jobs", "g", count)
			time.Sleep(5 * time.Second)
		}
		require.Zero(t, s.group("jobs", "g").OldestWaiting)
		time.Sleep(time.Minute)
		written := time.Now()
		s.append("jobs", 5000)
		g := s.group("jobs", "g")
		require.Equal(t, "4994..5003", lagOf(g))
		require.WithinDuration(t, written, g.OldestWaiting, 0)
	})
}

func TestLagOfAGroupOnAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, server.Config{Dialect: server.Dialect261()}, true)
		s.append("before", 10)
		s.create("$all", "odd", func(c *persistent.Settings) { c.Where = eventstore.EventTypePrefix("odd") })
		s.append("jobs", 1)
		first, err := s.client.LastEvent(t.Context(), "$all")
		require.NoError(t, err)
		s.append("jobs", 13_262)
		s.create("$all", "g", func(c *persistent.Settings) { c.From = eventstore.AtPosition(first.Position) }) // writes one event
		g := s.group("$all", "g")
		require.Equal(t, "13264", lagOf(g))
		require.Equal(t, first.Event.Created, g.OldestWaiting)
		require.Empty(t, g.Filter)
		require.Equal(t, `type prefix "odd"`, s.group("$all", "odd").Filter)
		require.True(t, s.group("$all", "odd").LagIsLowerBound(), "its checkpoint is past waiting events")

		s.append("jobs", 8000)
		g = s.group("$all", "g")
		require.True(t, g.LagIsLowerBound())
		require.InDelta(t, 20_000, g.Lag(), 500)
	})
}

// An event that the filter leaves out moves the checkpoint past those that wait.
func TestOldestWaitingOfAFilteredGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, server.Config{Dialect: server.Dialect261()}, true)
		s.create("$all", "g", func(c *persistent.Settings) { c.Where = eventstore.StreamPrefix("jobs") })
		time.Sleep(time.Second)
		written := time.Now()
		s.append("jobs", 5)
		s.append("other", 50)
		time.Sleep(time.Minute)
		g := s.group("$all", "g")
		require.Equal(t, "5", lagOf(g))
		require.WithinDuration(t, written, g.OldestWaiting, 0)
	})
}

// A user who is not an administrator may read the stream, but not the checkpoint or the parked messages.
func TestLagWithoutPermissions(t *testing.T) {
	inBubble(t, func(t *testing.T, s *fixture) {
		require.NoError(t, s.admin.CreateUser(t.Context(), admin.NewUser{Login: "ada", Password: "x"}))
		s.append("jobs", 3000)
		s.create("jobs", "g")
		s.admin = s.adminOf(s.target, eventstore.WithCredentials("ada", "x")).WithClient(s.client, eventstore.As("ada", "x"))
		g := s.group("jobs", "g")
		require.Equal(t, "3000", lagOf(g))
		_, counted := g.Parked()
		require.False(t, counted)
		s.append("jobs", 1000)
		require.Equal(t, "500+", lagOf(s.group("jobs", "g")))
		require.ErrorIs(t, s.admin.DiscardParkedUpTo(t.Context(), "jobs", "g", 1), eventstore.ErrAccessDenied)
	})
}

func TestLagWithoutAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, server.Config{Dialect: server.Dialect2310()}, false)
		s.append("jobs", 3000)
		s.create("jobs", "g")
		silent, err := s.network.Listen("tcp", "127.0.0.1:1115")
		require.NoError(t, err)
		defer func() { require.NoError(t, silent.Close()) }()
		for port, limit := range map[string]time.Duration{"1114": 200 * time.Millisecond, "1115": 2200 * time.Millisecond} {
			s.admin = s.adminOf("tcp://admin:changeit@127.0.0.1:" + port)
			begun := time.Now()
			require.Equal(t, "480+", lagOf(s.group("jobs", "g")))
			require.Less(t, time.Since(begun), limit)
			require.ErrorContains(t, s.admin.DiscardParkedUpTo(t.Context(), "jobs", "g", 1), "use a tcp:// or kurrentdb:// connection string")
		}
	})
}

func TestAnAdminIgnoresLazyConnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, server.Config{Dialect: server.Dialect2310()}, false)
		s.create("jobs", "g")
		a := s.adminOf("tcp://admin:changeit@127.0.0.1:1114", eventstore.WithLazyConnect())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorContains(t, a.DiscardParkedUpTo(ctx, "jobs", "g", 1), "use a tcp:// or kurrentdb:// connection string")
		require.NoError(t, ctx.Err())
	})
}

// slowConn delays each write by a round trip.
type slowConn struct{ net.Conn }

const roundTrip = 20 * time.Millisecond

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(roundTrip)
	return c.Conn.Write(b)
}

func TestListingManyGroupsOverASlowNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, server.Config{}, false)
		s.append("jobs", 1000)
		for i := range 50 {
			s.create("jobs", fmt.Sprint("g", i))
		}
		s.append("jobs", 1000)
		time.Sleep(time.Second)
		a := s.adminOf(fixtureTCP, eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			time.Sleep(roundTrip)
			c, err := s.network.Dial(ctx, network, addr)
			return slowConn{c}, err
		}))
		begun := time.Now()
		groups, err := a.Groups(t.Context())
		require.NoError(t, err)
		t.Log(time.Since(begun))
		require.Less(t, time.Since(begun), time.Second)
		require.Len(t, groups, 50)
		for i := range groups {
			require.Equal(t, "2000", lagOf(&groups[i]))
		}
	})
}

// This dialect has TLS on each port, and no streams over HTTP.
func TestLagWithTheAdminOfATestServer(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.WithServer(server.Config{Dialect: server.Dialect261()}))
	s := &fixture{T: t, client: srv.Client(t), admin: srv.Admin(t)}
	s.append("jobs", 3000)
	s.create("jobs", "g")
	require.Equal(t, "3000", lagOf(s.group("jobs", "g")))
}

func TestLagInACluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		s := &fixture{T: t, client: cluster.Client(t)}
		s.append("jobs", 3000)
		s.create("jobs", "g")
		var err error
		s.admin, err = admin.New(cluster.URL(), eventstore.WithDialer(cluster.Dial))
		require.NoError(t, err)
		require.Equal(t, "3000", lagOf(s.group("jobs", "g")))
		first := cluster.Leader()
		cluster.Kill(first)
		time.Sleep(20 * time.Second)
		cluster.Start(first)
		cluster.Ready()
		require.Equal(t, "3000", lagOf(s.group("jobs", "g")))
	})
}

// An update can load a group from its old checkpoint while the server is still writing the next one.
func TestTheOldestEventOfAGroupThatIsBehindItsStoredCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, server.Config{Dialect: server.Dialect226()}, false)
		written := time.Now()
		s.append("jobs", 100)
		time.Sleep(time.Minute)
		s.create("jobs", "g", func(settings *persistent.Settings) { settings.Buffer, settings.ReadBatch = 20, 10 })
		time.Sleep(time.Second)
		checkpoint := eventstore.JSONEvent("$SubscriptionCheckpoint", 90)
		_, err := s.client.AppendOne(t.Context(), "$persistentsubscription-jobs::g-checkpoint", eventstore.Any, checkpoint)
		require.NoError(t, err)

		g := s.group("jobs", "g")
		require.Equal(t, eventstore.After(90), g.Checkpoint)
		require.Equal(t, "100", lagOf(g))
		require.WithinDuration(t, written, g.OldestWaiting, time.Second)
	})
}
