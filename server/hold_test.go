package server

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// linksIn returns the links of an index stream after the server has become idle.
func (n *node) linksIn(tb testing.TB, stream string) []string {
	tb.Helper()
	time.Sleep(3 * time.Second)
	return data(n.readIndexes(tb)[stream])
}

func TestTheOldestHoldOfTheProjectionsCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := runProjected(t)
		p := n.peer(t)
		p.appended("a-1", -1, "a")
		var releases []func()
		for i, letter := range []string{"b", "c", "d"} {
			releases = append(releases, n.HoldProjections())
			if i == 0 {
				p.admin("$other", event("t", "{}", ""))
				require.NoError(t, n.WaitForProjections(t.Context()), "no event is held that gets links")
			}
			p.appended("a-1", int64(i), letter)
		}
		require.Equal(t, []string{"0@a-1"}, n.linksIn(t, "$ce-a"))
		releases[1]()
		releases[1]()
		require.Equal(t, []string{"0@a-1"}, n.linksIn(t, "$ce-a"))
		releases[0]()
		require.Equal(t, []string{"0@a-1", "1@a-1", "2@a-1"}, n.linksIn(t, "$ce-a"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorIs(t, n.WaitForProjections(ctx), context.DeadlineExceeded)
		releases[2]()
		require.Len(t, n.indexes(t)["$ce-a"], 4)
	})
}

func TestAScavengeWaitsForHeldProjectionsAndCloseDoesNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		cfg := Config{Listen: network.Listen, Projections: true, DB: t.TempDir()}
		s, err := Start(cfg)
		require.NoError(t, err)
		n := &node{Server: s, network: network}
		release := n.HoldProjections()
		p := n.peer(t)
		p.appended("a-1", -1, "ab")
		p.metadata("a-1", `{"$maxCount":1}`)
		require.Equal(t, http.StatusOK, n.asked(t, http.MethodPost, "/admin/scavenge", "", "admin").status)
		require.Empty(t, n.linksIn(t, "$ce-a"))
		require.NotEmpty(t, n.core.Scavenging())
		require.NoError(t, n.Close())
		release()

		n.Server, err = Start(cfg)
		require.NoError(t, err)
		require.Equal(t, []string{"0@a-1", "1@a-1"}, n.linksIn(t, "$ce-a"))
		require.NoError(t, n.Close())
	})
}

func TestHeldProjectionsStayBehindAfterAnElection(t *testing.T) {
	runClusterOf(t, 3, Config{Projections: true}, func(t *testing.T, c *testCluster) {
		old, others := c.roles()
		c.to(old).appended("a-1", -1, "a")
		require.Len(t, c.running(others[0]).linksIn(t, "$ce-a"), 1)
		var releases [3]func()
		for id := range releases {
			var err error
			releases[id], err = c.HoldProjections(id)
			require.NoError(t, err)
		}
		c.to(old).appended("a-1", 0, "b")
		require.NoError(t, c.Elect(t.Context(), others[0]))
		releases[old]()
		require.Len(t, c.running(others[0]).linksIn(t, "$ce-a"), 1)
		releases[others[0]]()
		require.Equal(t, []string{"0@a-1", "1@a-1"}, c.running(others[1]).linksIn(t, "$ce-a"))
		_, err := c.HoldProjections(3)
		require.ErrorIs(t, err, ErrNoNode)
	})
}
