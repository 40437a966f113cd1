package sqltest

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/server"
)

// Two processes run the same listener. The one that works is killed, or suspended until the other one has the lease,
// many times. Each event must be applied exactly once and in order, so that the results of two owners are not mixed.
// The environment variable KILLS is the number of kills, and SEED fixes the plan. The same plan can still give
// another result, because the processes do not always run in the same way.
func TestKilledOwnersSQLite(t *testing.T) { killedOwners(t, sqlite(t, usual...)) }

func TestKilledOwnersPostgres(t *testing.T) { killedOwners(t, postgres(t)) }

func killedOwners(t *testing.T, d database) {
	t.Helper()
	t.Parallel()
	g := newKillTest(t, d, kills.Make(t, testenv.ByLane(3, 6)), leased)
	owners := func() (n int) {
		require.NoError(t, g.db.QueryRowContext(g.ctx, `SELECT count(DISTINCT owner) FROM effects`).Scan(&n))
		return n
	}
	for n := 0; n < g.plan.Kills || owners() < 2; n++ { // an owner can be killed before its first commit
		g.round(t)
		require.NoError(t, g.check(t, false))
	}
	g.finish(t)
	require.NoError(t, g.check(t, true))
	t.Logf("seed %d: %d processes killed, %d suspended; %d events by %d owners", g.plan.Seed, g.killed, g.suspended, g.written, owners())
}

// The test must find listeners without leases.
func TestKillsFindMissingLeases(t *testing.T) {
	t.Parallel()
	const enough = 100 // it ends at the first finding
	plan := kills.Make(t, enough)
	plan.Kills = enough
	g := newKillTest(t, sqlite(t, usual...), plan, apart)
	for n := range enough {
		g.round(t)
		if err := g.check(t, false); err != nil {
			require.ErrorContains(t, err, "want")
			t.Logf("seed %d: found after %d kills: %v", g.plan.Seed, n+1, err)
			return
		}
	}
	t.Errorf("not found after %d kills", enough)
}

// killTest has a server, a stream, a database and two processes with listeners.
type killTest struct {
	plan   kills.Plan
	kind   string
	ctx    context.Context //nolint:containedctx // of one test, which made it: the guard against hangs
	client *eventstore.Client
	db     *sql.DB
	args   []string

	written           int
	killed, suspended int

	projectors [2]*kills.Process
	readers    sync.WaitGroup

	mu      sync.Mutex    // guards the fields below
	handled int           // number of handled events, as the listeners report them
	worker  int           // the listener that has reported it
	more    chan struct{} // receives a value when these fields have changed; has room for one
}

func newKillTest(t *testing.T, d database, plan kills.Plan, kind string) *killTest {
	t.Helper()
	g := &killTest{plan: plan, kind: kind, more: make(chan struct{}, 1)}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), time.Minute+time.Duration(plan.Kills)*5*time.Second)
	t.Cleanup(cancel)
	g.ctx = ctx
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	target := strings.Replace(srv.URL(), "tcp://", "tcp://admin:changeit@", 1)
	g.client, err = eventstore.Connect(ctx, target)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, g.client.Close()) })
	d.store(t)
	g.db = d.open(t)
	seq := `INTEGER PRIMARY KEY AUTOINCREMENT`
	if d.dialect == sqlstore.Postgres {
		seq = `BIGSERIAL PRIMARY KEY`
	}
	_, err = g.db.ExecContext(ctx, `CREATE TABLE effects (seq `+seq+`, n BIGINT NOT NULL, owner BIGINT NOT NULL)`)
	require.NoError(t, err)
	g.args = []string{target, d.driver, d.source, strconv.Itoa(int(d.dialect))}
	t.Cleanup(func() {
		for i := range g.projectors {
			g.end(t, i)
		}
		g.readers.Wait()
	})
	for i := range g.projectors {
		g.begin(t, i)
	}
	return g
}

// begin starts a listener.
func (g *killTest) begin(t *testing.T, i int) {
	t.Helper()
	p := kills.Start(t, g.ctx, projectorVariable+"="+g.kind, g.args...)
	g.projectors[i] = p
	g.readers.Go(func() {
		for p.Lines.Scan() {
			var n int
			if _, err := fmt.Sscanf(p.Lines.Text(), "handle %d", &n); err != nil {
				continue
			}
			g.mu.Lock()
			g.handled, g.worker = max(g.handled, n+1), i
			g.mu.Unlock()
			select {
			case g.more <- struct{}{}:
			default:
			}
		}
	})
}

// end kills a listener. It must still be running.
func (g *killTest) end(t *testing.T, i int) {
	t.Helper()
	p := g.projectors[i]
	if p == nil {
		return
	}
	g.projectors[i] = nil
	p.Kill()
	_ = p.Wait()
	if g.ctx.Err() != nil || p.ProcessState.ExitCode() != -1 {
		t.Errorf("a listener hangs, or has ended by itself: %v, %v\n%s", g.ctx.Err(), p.ProcessState, &p.Stderr)
	}
}

// await waits until this many events are handled, and returns the listener that has handled the last one.
func (g *killTest) await(t *testing.T, handled int) (worker int) {
	t.Helper()
	for {
		g.mu.Lock()
		have, worker := g.handled, g.worker
		g.mu.Unlock()
		if have >= handled {
			return worker
		}
		select {
		case <-g.more:
		case <-g.ctx.Done():
			t.Fatalf("timeout: %d of %d events are handled, %d are written", have, handled, g.written)
		}
	}
}

// round writes events, and kills or suspends a listener while it handles them.
func (g *killTest) round(t *testing.T) {
	t.Helper()
	first := g.written
	events := make([]eventstore.EventData, 1+g.plan.Random.IntN(200))
	for i := range events {
		events[i].Type = "moved"
	}
	_, err := g.client.Append(g.ctx, stream, eventstore.ExpectedVersion(first-1), events)
	require.NoError(t, err)
	g.written += len(events)
	worker := g.await(t, first+1+g.plan.Random.IntN(len(events)))
	if g.killed > 0 && g.plan.Random.IntN(4) == 0 {
		worker = 1 - worker // sometimes kill the one that waits for the lease
	}
	if g.killed == 0 || g.plan.Random.IntN(3) > 0 {
		g.end(t, worker)
		g.begin(t, worker)
		g.killed++
		return
	}
	p := g.projectors[worker].Process
	require.NoError(t, p.Signal(syscall.SIGSTOP))
	timer := time.NewTimer(leaseTTL + time.Duration(g.plan.Random.Int64N(int64(leaseTTL))))
	defer timer.Stop()
	<-timer.C // the process is suspended for this time
	require.NoError(t, p.Signal(syscall.SIGCONT))
	g.suspended++
}

// finish waits until all events are handled, and ends both listeners.
func (g *killTest) finish(t *testing.T) {
	t.Helper()
	g.await(t, g.written)
	for done := 0; done < g.written; {
		require.NoError(t, g.db.QueryRowContext(g.ctx, `SELECT count(*) FROM effects`).Scan(&done), "timeout, or events are lost")
	}
	for i := range g.projectors {
		g.end(t, i)
	}
}

// check requires that each event was applied once and in order. With all set, every event must be applied.
func (g *killTest) check(t *testing.T, all bool) error {
	t.Helper()
	rows, err := g.db.QueryContext(g.ctx, `SELECT n FROM effects ORDER BY seq`)
	require.NoError(t, err)
	defer func() { require.NoError(t, rows.Close()) }()
	next := 0
	for rows.Next() {
		var n int
		require.NoError(t, rows.Scan(&n))
		if n != next {
			return fmt.Errorf("event %d was applied, want %d", n, next)
		}
		next++
	}
	require.NoError(t, rows.Err())
	if all && next != g.written {
		return fmt.Errorf("%d events were applied, want %d", next, g.written)
	}
	return nil
}
