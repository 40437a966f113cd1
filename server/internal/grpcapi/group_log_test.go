package grpcapi_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

const groupFromAll = `all{start{} filter{streams{prefixes:"s"}}}`

func groupPosition(p eventstore.Position) string {
	return fmt.Sprintf("C:%d/P:%d", p.Commit, p.Prepare)
}

func TestAGroupOnAllContinuesInsideATransactionAfterARestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{DB: dir})
		g.ok(g.change("Create", groupFromAll, ""))
		tx, err := g.tcp.StartTransaction(t.Context(), "s2", eventstore.Any)
		require.NoError(t, err)
		require.NoError(t, tx.Write(t.Context(), []eventstore.EventData{{Type: "t"}, {Type: "t"}, {Type: "t"}, {Type: "t"}}))
		g.add("s1", 1, 1)
		g.add("other", 1, 1)
		_, err = tx.Commit(t.Context())
		require.NoError(t, err)
		r := g.join(groupOnAll, 10)
		ids := r.gets("0@s1", "0@s2", "1@s2", "2@s2", "3@s2")
		r.park(ids[0])
		r.ack(ids[1], ids[2], ids[4])
	})
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{DB: dir})
		r := g.join(groupOnAll, 10)
		r.ack(r.gets("2@s2", "3@s2")...)
		require.EqualValues(t, 1, g.info(groupOnAll).GetParked())
		g.ok(g.call(groupService+"ReplayParked", nil, g.request(&rpcpb.GroupReplay{}, `options{group:"g" all{} no_limit{}}`)))
		r.ack(r.gets("0@s1")...)
		require.Zero(t, g.info(groupOnAll).GetParked())

		g.ok(g.change("Update", `all{start{}}`, ""))
		r.endsWith(rpc.Canceled, "persistent-subscription-dropped")
		g.add("other", 1, 1)
		g.add("s1", 1, 1)
		g.join(groupOnAll, 10).gets("1@s1") // the filter and the checkpoint have stayed
	})
}

func TestAGroupOnAllMovesItsCheckpointWithoutMatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{})
		g.add("other", 3000, 0) // more than a group reads with one budget
		g.ok(g.change("Create", groupFromAll, ""))
		synctest.Wait()
		last := g.add("other", 1, 1)
		time.Sleep(2 * time.Second)
		require.Equal(t, groupPosition(last.Position), g.info(groupOnAll).GetCheckpoint())

		g.add("s", 1, 1)
		last = g.add("other", 5, 1)
		time.Sleep(2 * time.Second)
		require.Equal(t, groupPosition(last.Position), g.info(groupOnAll).GetCheckpoint(), "as on a real server, it passes a message that waits")
	})
}

func TestAGroupFromTheEndOfAllMovesWhenItIsLoaded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{})
		g.ok(g.change("Create", `all{end{} no_filter{}}`, ""))
		g.add("s", 1, 1)
		g.ok(g.call(groupService+"RestartSubsystem", nil, &rpcpb.Empty{}))
		r := g.join(groupOnAll, 1)
		g.add("s", 1, 1)
		r.gets("1@s")
	})
}

func TestIdleGroupsOnAllWriteNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{Projections: true})
		g.ok(g.change("Create", groupFromAll, ""))
		const second = `options{group:"h" all{start{} filter{types{}}} settings{buffer:2 read_batch:1 checkpoint_after_ms:1}}`
		g.ok(g.call(groupService+"Create", nil, g.request(&rpcpb.GroupChange{}, second)))
		g.add("other-1", 1, 1)
		checkpoints := func() int64 {
			time.Sleep(10 * time.Second)
			e, err := g.tcp.LastEvent(t.Context(), "$persistentsubscription-$all::h-checkpoint")
			require.NoError(t, err)
			return e.Event.Number
		}
		before := checkpoints()
		require.Equal(t, before, checkpoints())
	})
}

func TestAGroupOnAllDeliversMoreThanItsBuffer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{})
		g.add("s-before", 1, 1)
		g.ok(g.change("Create", `all{end{} filter{types{regexp:"^t$"}}}`, ""))
		g.add("s", 120, 1)
		synctest.Wait()
		require.LessOrEqual(t, g.info(groupOnAll).GetBuffered(), int32(50))
		r := g.join(groupOnAll, 7)
		for i := range 120 {
			r.ack(r.gets(fmt.Sprint(i, "@s"))...)
		}
		require.Equal(t, "Live", g.info(groupOnAll).GetStatus())
	})
}

func TestHTTPShowsAGroupOnAll(t *testing.T) {
	t.Parallel()
	for _, dialect := range []server.Dialect{server.Dialect41(), server.Dialect2310()} {
		synctest.Test(t, func(t *testing.T) {
			g := startGroupTest(t, server.Config{Dialect: dialect})
			g.ok(g.change("Create", groupFromAll, ""))
			at := groupPosition(g.add("s", 1, 1).Position)
			require.Equal(t, at, g.info(groupOnAll).GetLastKnown())
			require.Contains(t, g.get("/subscriptions"), `"lastKnownEventPosition": "`+at+`"`)
			require.Contains(t, g.get("/subscriptions/%24all/g/info"), `"startPosition": "C:0/P:0"`)
			g.ok(g.call(groupService+"Delete", nil, g.request(&rpcpb.GroupDelete{}, `options{group:"g" all{}}`)))
			require.Equal(t, "[]", g.get("/subscriptions"))
		})
	}
}

func TestAGroupOnAllMovesToTheNextLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		cluster, err := server.StartCluster(3, server.Config{Listen: network.Listen})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, cluster.Close()) })
		leader := func() (int, *groupTest) {
			time.Sleep(10 * time.Second)
			id, ok := cluster.Leader()
			require.True(t, ok)
			return id, newGroupTest(connect(t, network, cluster.HTTPURL(id)), cluster.NodeURL(id))
		}
		id, g := leader()
		follower := &groupTest{client: connect(t, network, cluster.HTTPURL((id+1)%3))}
		require.Equal(t, "not-leader", follower.change("Create", groupFromAll, "").trailers.Get("Exception"))
		follower.openRead(groupOnAll, 1).endsWith(rpc.NotFound, "not-leader")
		require.Equal(t, rpc.Unavailable, follower.call(groupService+"GetInfo", nil, &rpcpb.Empty{}).code)

		g.ok(g.change("Create", groupFromAll, ""))
		g.add("s", 2, 1)
		r := g.join(groupOnAll, 10)
		r.ack(r.gets("0@s", "1@s")[0])
		time.Sleep(2 * time.Second)
		require.NoError(t, g.tcp.Close())
		require.NoError(t, cluster.Kill(id))
		_, g = leader()
		g.join(groupOnAll, 10).gets("1@s")
	})
}
