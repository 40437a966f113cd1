package grpcapi_test

import (
	"fmt"
	"math"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// Package tests/official/witness compares indexes with the recordings of a real server.

const (
	fromStart = "all{start{}} count:9999"
	fromEnd   = "all{end{}} backward:true count:9999"
	following = "all{start{}} subscribe{}"
)

func kurrent() server.Config { return server.Config{Dialect: server.Dialect261()} }

func (c streamsClient) index(name, options string) *readCall {
	c.t.Helper()
	return c.read("%s filter{streams{prefixes:%q} max:1 multiplier:1}", options, name)
}

func position(commit, prepare uint64) string {
	return fmt.Sprintf("all{position{commit:%d prepare:%d}} ", commit, prepare)
}

func TestWhatAnIndexHas(t *testing.T) {
	t.Parallel()
	withStreams(t, kurrent(), func(_ *testing.T, c streamsClient) {
		for _, stream := range []string{"a-1", "a", "ab-1", "a-b-1", "-1", "$a-1"} {
			c.fill(stream, 1)
		}
		c.write("a-1", append(proposed(1, "$t", "{}"), proposed(1, "t-2", "{}")...))
		for name, want := range map[string]string{
			"$idx-all":    "0@a-1 0@a 0@ab-1 0@a-b-1 0@-1 2@a-1",
			"$idx-ce-a":   "0@a-1 0@a 0@a-b-1 2@a-1",
			"$idx-ce-":    "0@-1",
			"$idx-ce-a-b": "",
			"$idx-ce-$a":  "",
			"$idx-et-t":   "0@a-1 0@a 0@ab-1 0@a-b-1 0@-1",
			"$idx-et-t-2": "2@a-1",
			"$idx-et-$t":  "",
		} {
			c.index(name, fromStart).expect(want + " status=0")
		}
	})
}

func TestAnIndexOfSeveralPages(t *testing.T) {
	t.Parallel()
	onDisk := filepath.Join(t.TempDir(), "db")
	for _, db := range testenv.ByLane([]string{onDisk}, []string{"", onDisk}) {
		withStreams(t, server.Config{Dialect: server.Dialect261(), DB: db}, func(_ *testing.T, c streamsClient) {
			live := c.index("$idx-ce-a", following).expect("confirmation caught_up")
			release := c.server.HoldIndexes()
			c.fill("a", 2000)
			c.fill("b", 3)
			c.fill("a", 100)
			c.fill("b", 300)
			c.fill("a", 1900)
			release()
			live.expect(numbered("a", 0, 3999))
			c.index("$idx-ce-a", fromStart).expect(numbered("a", 0, 3999) + "status=0")
			c.index("$idx-ce-a", fromEnd).expect(numbered("a", 3999, 0) + "status=0")
			c.index("$idx-ce-a", "all{start{}} count:2001").expect(numbered("a", 0, 2000) + "status=0")
			late := c.index("$idx-ce-a", following).expect("confirmation" + numbered("a", 0, 3999) + "caught_up")
			c.fill("a", 1)
			live.expect("4000@a")
			late.expect("4000@a")
		})
	}
}

func TestHeldIndexesStayBehindTheLog(t *testing.T) {
	t.Parallel()
	withStreams(t, kurrent(), func(t *testing.T, c streamsClient) {
		c.fill("a", 1)
		indexed := c.fill("b", 1)
		first := c.server.HoldIndexes()
		held := c.fill("a", 1)
		second := c.server.HoldIndexes()
		c.fill("a", 1)
		c.read(`%s filter{streams{prefixes:"a"} max:32}`, fromStart).expect("0@a 1@a 2@a status=0")
		c.index("$idx-ce-a", fromStart).expect("0@a status=0")
		c.index("$idx-et-t", fromEnd).expect("0@b 0@a status=0")
		all := c.index("$idx-ce-a", following).expect("confirmation 0@a caught_up")
		end := c.index("$idx-ce-a", "all{end{}} subscribe{}").expect("confirmation caught_up")
		require.Equal(t, indexed, end.last.GetCaughtUp().GetPosition().GetCommit(), "the end is that of all indexes")
		ahead := c.index("$idx-ce-a", position(held, held)+"subscribe{}").expect("confirmation caught_up")
		require.Equal(t, held, ahead.last.GetCaughtUp().GetPosition().GetCommit())

		synctest.Wait()
		first()
		first()
		all.expect("1@a")
		end.expect("1@a")
		c.index("$idx-ce-a", fromStart).expect("0@a 1@a status=0")
		second()
		for _, s := range []*readCall{all, end, ahead} {
			s.expect("2@a")
		}
	})
}

func TestASubscriptionToAnIndexReportsItsLastEvent(t *testing.T) {
	t.Parallel()
	withStreams(t, kurrent(), func(t *testing.T, c streamsClient) {
		caughtUpAt := func(name, start, events string) uint64 {
			s := c.index(name, start+" subscribe{}").expect("confirmation " + events + " caught_up")
			require.NotNil(t, s.last.GetCaughtUp().GetTime())
			return s.last.GetCaughtUp().GetPosition().GetCommit()
		}
		require.Zero(t, caughtUpAt("$idx-all", "all{end{}}", ""), "all indexes are empty")
		first, last := c.fill("a", 1), c.fill("a", 1)
		other := c.fill("b", 5)
		require.Equal(t, last, caughtUpAt("$idx-ce-a", "all{start{}}", "0@a 1@a"))
		require.Equal(t, last, caughtUpAt("$idx-ce-a", position(first, first), "1@a"))
		require.Equal(t, last, caughtUpAt("$idx-ce-a", position(last, 0), "1@a"))
		require.Equal(t, other, caughtUpAt("$idx-ce-a", position(other, other), ""))
		require.Zero(t, caughtUpAt("$idx-ce-c", "all{start{}}", ""))
	})
}

func TestIndexesAfterAScavengeAndARestart(t *testing.T) {
	t.Parallel()
	cfg := kurrent()
	for _, cfg.DB = range []string{"", filepath.Join(t.TempDir(), "db")} {
		withStreams(t, cfg, func(t *testing.T, c streamsClient) {
			c.fill("a-1", 30)
			c.fill("a-2", 1)
			c.write("$$a-1", proposed(1, "$metadata", `{"$tb":29}`))
			live := c.index("$idx-ce-a", following).expect("confirmation" + numbered("a-1", 0, 29) + "0@a-2 caught_up")
			release := c.server.HoldIndexes()
			c.fill("a-2", 1)
			_, err := c.overTCP().Scavenge(t.Context())
			require.NoError(t, err)
			synctest.Wait()
			c.index("$idx-ce-a", "all{start{}} count:1").expect("29@a-1 status=0")
			c.index("$idx-ce-a", fromEnd).expect("0@a-2 29@a-1 status=0")
			release()
			live.expect("1@a-2")
		})
	}
	withStreams(t, cfg, func(_ *testing.T, c streamsClient) {
		c.fill("a-2", 1)
		c.index("$idx-ce-a", fromStart).expect("29@a-1 0@a-2 1@a-2 2@a-2 status=0")
	})
}

func TestAnIndexOf260SkipsEntriesAfterARestart(t *testing.T) {
	t.Parallel()
	for dialect, last := range map[server.Dialect]int{server.Dialect260(): 1999, server.Dialect261(): 2000} {
		cfg := server.Config{Dialect: dialect, DB: filepath.Join(t.TempDir(), "db")}
		withStreams(t, cfg, func(_ *testing.T, c streamsClient) { c.fill("a", 2001) })
		withStreams(t, cfg, func(_ *testing.T, c streamsClient) {
			c.index("$idx-ce-a", fromStart).expect(numbered("a", 0, 2000) + "status=0")
			c.fill("a", 1)
			c.index("$idx-ce-a", fromStart).expect(numbered("a", 0, last) + "2001@a status=0")
			c.index("$idx-all", following).expect("confirmation" + numbered("a", 0, last) + "2001@a caught_up")
			c.index("$idx-ce-a", "all{start{}} count:2").expect("0@a 1@a status=0")
			c.index("$idx-ce-a", fromEnd).expect(numbered("a", 2001, 0) + "status=0")
		})
	}
}

// Unlike a read of the log, that of an index is served also if the client requires the leader.
func TestEachNodeHasItsOwnIndexes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster, nodes := startNodes(t, kurrent())
		id, _ := cluster.Leader()
		leader, follower := streamsClient{nodes[0]}, streamsClient{nodes[1].with("Requires-Leader", "true")}
		live := follower.index("$idx-ce-a", following).expect("confirmation caught_up")
		leader.fill("a", 1)
		live.expect("0@a")
		release, err := cluster.HoldIndexes((id + 1) % 3)
		require.NoError(t, err)
		leader.fill("a", 1)
		synctest.Wait()
		leader.index("$idx-ce-a", fromStart).expect("0@a 1@a status=0")
		follower.index("$idx-ce-a", fromStart).expect("0@a status=0")
		release()
		live.expect("1@a")
		_, err = cluster.HoldIndexes(3)
		require.ErrorIs(t, err, server.ErrNoNode)
	})
}

// The transaction on a-1 writes before the append to a-2, and commits after it.
func TestAnIndexKnowsATransactionByItsPreparePosition(t *testing.T) {
	t.Parallel()
	withStreams(t, kurrent(), func(t *testing.T, c streamsClient) {
		live := c.index("$idx-ce-a", following).expect("confirmation caught_up")
		tx, err := c.overTCP().StartTransaction(t.Context(), "a-1", eventstore.Any)
		require.NoError(t, err)
		require.NoError(t, tx.Write(t.Context(), []eventstore.EventData{{Type: "t"}}))
		between := c.fill("a-2", 1)
		_, err = tx.Commit(t.Context())
		require.NoError(t, err)
		live.expect("0@a-2 0@a-1")
		c.index("$idx-ce-a", fromStart).expect("0@a-1 0@a-2 status=0")
		c.index("$idx-ce-a", position(between, between)+"count:9").expect("0@a-2 status=0")
		c.index("$idx-ce-a", position(between, between)+"count:9 backward:true").expect("0@a-2 0@a-1 status=0")
		c.index("$idx-ce-a", following).expect("confirmation 0@a-1 caught_up")
	})
}

func TestIndexesThatDoNotExist(t *testing.T) {
	t.Parallel()
	off := kurrent()
	off.Dialect.NoIndexes = true
	for name, cfg := range map[string]server.Config{"$idx-user-a": kurrent(), "$idx-all2": kurrent(), "$idx-ce-a": off, "$idx-all": off} {
		withStreams(t, cfg, func(t *testing.T, c streamsClient) {
			for _, options := range []string{fromStart, fromEnd, following, "all{end{}} count:1"} {
				end := c.index(name, options).expect("status=5").status()
				require.Equal(t, "index-not-found", end.trailers.Get("Exception"))
				require.Equal(t, name, end.trailers.Get("Index-Name"))
			}
			c.read(`%s filter{streams{prefixes:["a",%q]}}`, following, name).expect("status=3")
		})
	}
}

func TestBadRequestsForAnIndex(t *testing.T) {
	t.Parallel()
	withStreams(t, kurrent(), func(_ *testing.T, c streamsClient) {
		for _, start := range []string{position(1, 2), position(1, math.MaxUint64), position(math.MaxInt64+1, 0)} {
			c.index("$idx-all", start+"count:1").expect("status=2")
		}
		c.index("$idx-all", position(math.MaxUint64, 5)+"count:1").expect("status=3")
		c.expect(rpc.OK, usersService+"Create", nil, userRequest("ann", "first"))
		ann := streamsClient{c.as("ann", "first")}
		ann.fill("a", 1)
		ann.index("$idx-ce-a", fromStart).expect("status=7")
		ann.index("$idx-other", following).expect("status=7")
	})
}

func TestWhereTheNameOfAnIndexIsAnOrdinaryFilter(t *testing.T) {
	t.Parallel()
	withStreams(t, server.Config{Dialect: server.Dialect2310()}, func(_ *testing.T, c streamsClient) {
		c.fill("a", 1)
		c.fill("$idx-ce-a", 1)
		c.index("$idx-ce-a", fromStart).expect("0@$idx-ce-a status=0")
	})
	withStreams(t, kurrent(), func(_ *testing.T, c streamsClient) {
		c.fill("a", 1)
		c.read(`%s filter{types{prefixes:"$idx-et-t"} max:32}`, fromStart).expect("status=0")
		c.read(`%s filter{streams{prefixes:"$idx-other" regexp:"^a$"} max:32}`, fromStart).expect("0@a status=0")
	})
}
