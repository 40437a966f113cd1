package sqltest

import (
	"slices"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// fault is something that goes wrong while projectors count. inject returns only when it has evidence of that.
type fault struct {
	name   string
	inject func(*fire)
}

func faultsOf(kind storeKind) []fault {
	ofProcesses := []fault{
		{"kill the active process", (*fire).killWorker},
		{"suspend the active process", (*fire).suspendWorker},
	}
	if kind == viaSQLite {
		return slices.Repeat(ofProcesses, testenv.ByLane(1, 2))
	}
	return append(ofProcesses,
		fault{"cut inside a pipeline", cutAt(insidePipeline)},
		fault{"cut before COMMIT", cutAt(beforeCommit)},
		fault{"cut after COMMIT", cutAt(afterCommit)},
		fault{"freeze inside a pipeline", freezeAt(insidePipeline)},
		fault{"freeze before COMMIT", freezeAt(beforeCommit)},
		fault{"freeze after COMMIT", freezeAt(afterCommit)},
		fault{"restart the database", (*fire).restartDatabase},
		fault{"promote a replica", (*fire).promoteReplica},
		fault{"lock a table", (*fire).lockTable},
	)
}

// awaitWorker appends events, and returns the process that is handling them.
func (g *fire) awaitWorker() int {
	first := g.written
	g.write(100)
	event := first + g.random.Int64N(50)
	for end := time.Now().Add(hangTimeout); g.furthest().event < event; time.Sleep(100 * time.Microsecond) { // await would be too late
		require.True(g.t, time.Now().Before(end), "no process handles event %d", event)
	}
	return g.furthest().process
}

func (g *fire) killWorker() {
	worker := g.awaitWorker()
	g.kill(worker)
	g.start(worker)
}

func (g *fire) suspendWorker() {
	p := g.processes[g.awaitWorker()].Process.Process
	require.NoError(g.t, p.Signal(syscall.SIGSTOP))
	g.feed()
	time.Sleep(leaseTTL + time.Duration(g.random.Int64N(int64(leaseTTL)))) // its lease expires
	require.NoError(g.t, p.Signal(syscall.SIGCONT))
}

// breakAt applies a fault to a transaction that has changed a counter.
func (g *fire) breakAt(at func(string) place, fault func(*link)) {
	g.proxy.arm(at("update counters").skip(g.random.IntN(4)), fault)
	g.feedUntil("the place of the fault", g.proxy.hasFired)
}

func cutAt(at func(string) place) func(*fire) {
	return func(g *fire) { g.breakAt(at, (*link).cut) }
}

// freezeAt freezes the connection of the transaction, or all connections of all processes.
func freezeAt(at func(string) place) func(*fire) {
	return func(g *fire) {
		faults := []func(*link){(*link).freeze, g.proxy.freezeAll}
		g.breakAt(at, faults[g.random.IntN(2)])
	}
}

// restartDatabase shuts the database down or crashes it.
func (g *fire) restartDatabase() {
	const started = `SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1e6)::bigint`
	before := g.numbers(g.db, started)
	g.awaitWorker()
	require.NoError(g.t, g.server.Restart(g.random.IntN(2) == 0))
	g.connect(g.direct)
	require.NotEqual(g.t, before, g.numbers(g.db, started))
}

// promoteReplica first lets the processes connect to a replica by mistake, and then fails over to it, although it lacks
// the last commits.
func (g *fire) promoteReplica() {
	replica := replicaOf(g.t, g.server)
	rejections := g.proxy.count(readOnly)
	g.proxy.redirect(replica.Socket())
	g.proxy.breakAll((*link).cut)
	g.feedUntil("a write to the replica", func() bool { return g.proxy.count(readOnly) > rejections })
	g.proxy.redirect(g.server.Socket())

	replicated := g.numbers(g.on(replica).open(g.t), `SELECT n FROM effects`)
	require.NoError(g.t, g.settle())
	require.Greater(g.t, len(g.effects()), len(replicated))
	require.NoError(g.t, replica.Promote())
	g.feed()
	g.server = replica
	g.failOver(replica, (*link).cut)
}

// lockTable holds a lock until more statements have timed out than an event has attempts.
func (g *fire) lockTable() {
	migration := g.session()
	migration(`BEGIN; LOCK TABLE ` + []string{"counters", "effects"}[g.random.IntN(2)])
	enough := g.proxy.count(lockTimeout) + g.projector.Attempts + 2
	g.feedUntil("lock timeouts", func() bool { return g.proxy.count(lockTimeout) >= enough })
	migration(`COMMIT`)
}
