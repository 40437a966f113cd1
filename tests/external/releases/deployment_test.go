package releases

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

const (
	partitions  = 8
	keys        = 40
	hangTimeout = 2 * time.Minute
)

// deployment is an event store that gets events all the time, a database, and the processes in between.
type deployment struct {
	t      *testing.T
	plan   kills.Plan
	client *eventstore.Client
	pool   *pgxpool.Pool
	args   []string // of every process

	processes []*process
	heldAt    map[string]int64 // the number of the bad event of each key that is not fixed

	mu      sync.Mutex
	written map[string]int64 // how many events each key has
}

type process struct {
	*exec.Cmd
	release release
	log     locked.Text
}

func newDeployment(t *testing.T, plan kills.Plan) *deployment {
	t.Helper()
	server, source := eventstoretest.Run(t), pg.Run(t).Source("postgres")
	pool, err := pgxpool.New(t.Context(), source)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	d := &deployment{
		t: t, plan: plan, client: server.Client(t), pool: pool, args: []string{"-target", server.URL(), "-database", source},
		heldAt: make(map[string]int64), written: make(map[string]int64),
	}
	require.NoError(t, pgxstore.CreateTable(t.Context(), pool, "checkpoints"))
	d.exec(`CREATE TABLE effects (seq BIGSERIAL PRIMARY KEY, stream TEXT, number BIGINT, release TEXT)`)
	d.exec(`CREATE TABLE fixed (stream TEXT)`)

	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; t.Context().Err() == nil; i++ {
			d.write(fmt.Sprint("order-", i%keys), "good")
			time.Sleep(5 * time.Millisecond)
		}
	})
	t.Cleanup(func() {
		writer.Wait()
		for len(d.processes) > 0 {
			d.kill(d.processes[0])
		}
	})
	return d
}

func (d *deployment) exec(statement string, args ...any) {
	_, err := d.pool.Exec(d.t.Context(), statement, args...)
	require.NoError(d.t, err)
}

// write appends an event, and returns its number.
func (d *deployment) write(key, eventType string) int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, err := d.client.AppendOne(context.WithoutCancel(d.t.Context()), key, eventstore.Any, eventstore.JSONEvent(eventType, 1))
	if err != nil {
		d.t.Error(err)
	}
	d.written[key]++
	return d.written[key] - 1
}

// hold writes a bad event, and waits until its key is held.
func (d *deployment) hold(key string) {
	d.heldAt[key] = d.write(key, "bad")
	d.requireExact()
}

// reset starts the read model over with the code of this commit, while the processes are running.
func (d *deployment) reset() {
	store, err := pgxstore.New(d.t.Context(), d.pool, "checkpoints")
	require.NoError(d.t, err)
	l, err := listener.NewTx(d.client, listener.Config{Name: "orders", Stream: eventstore.AllStreams}, store,
		func(context.Context, *pgxstore.Tx, eventstore.ResolvedEvent) error { return nil })
	require.NoError(d.t, err)
	require.NoError(d.t, listener.Reset(d.t.Context(), l, func(ctx context.Context, tx *pgxstore.Tx) error {
		_, err := tx.Exec(ctx, `DELETE FROM effects`)
		return err
	}))
	d.requireExact()
}

// start returns once the process is about to call Run.
func (d *deployment) start(r release, partitions int) *process {
	args := append([]string{"-release", r.name, "-partitions", fmt.Sprint(partitions)}, d.args...)
	p := &process{Cmd: exec.CommandContext(context.WithoutCancel(d.t.Context()), r.path, args...), release: r}
	p.Stderr = &p.log
	_, err := p.StdinPipe()
	require.NoError(d.t, err)
	out, err := p.StdoutPipe()
	require.NoError(d.t, err)
	require.NoError(d.t, p.Start())
	d.processes = append(d.processes, p)
	require.True(d.t, bufio.NewScanner(out).Scan(), "the process has ended")
	return p
}

func (d *deployment) processOf(r release) *process {
	return d.processes[slices.IndexFunc(d.processes, func(p *process) bool { return p.release == r })]
}

// kill kills a process, which must still be running.
func (d *deployment) kill(p *process) { d.end(p, syscall.SIGKILL, "signal: killed") }

// stop ends a process in the normal way, after which Run must return nil.
func (d *deployment) stop(p *process) { d.end(p, syscall.SIGTERM, "exit status 0") }

func (d *deployment) end(p *process, signal syscall.Signal, want string) {
	d.processes = slices.DeleteFunc(d.processes, func(other *process) bool { return other == p })
	_ = p.Process.Signal(signal) // if it has ended by itself, its state shows that
	_ = p.Wait()
	if p.ProcessState.String() != want {
		d.t.Errorf("a process of %s has ended with %q instead of %q", p.release.name, p.ProcessState, want)
	}
	if d.t.Failed() {
		d.t.Logf("the log of a process of %s:\n%s", p.release.name, p.log.String())
	}
}

func (d *deployment) sleepBriefly() {
	time.Sleep(time.Duration(d.plan.Random.IntN(1500)) * time.Millisecond)
}

// await waits until lacks returns an empty string.
func (d *deployment) await(lacks func() string) {
	d.t.Helper()
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		reason := lacks()
		if reason == "" {
			return
		}
		require.Less(d.t, time.Since(began), hangTimeout, reason)
	}
}

// awaitRowsOf waits until each of the releases has committed further rows.
func (d *deployment) awaitRowsOf(releases ...release) {
	d.t.Helper()
	var before int64
	require.NoError(d.t, d.pool.QueryRow(d.t.Context(), `SELECT max(seq) FROM effects`).Scan(&before))
	for _, r := range releases {
		d.await(func() string {
			var rows int64
			require.NoError(d.t, d.pool.QueryRow(d.t.Context(), `SELECT count(*) FROM effects WHERE seq > $1 AND release = $2`, before, r.name).Scan(&rows))
			if rows == 0 {
				return r.name + " commits no rows"
			}
			return ""
		})
	}
}

// requireExact waits until the read model has all events that are written by now, apart from those that must be held. A row that
// is repeated, out of order, or behind a bad event fails the test at once.
func (d *deployment) requireExact() {
	d.t.Helper()
	d.mu.Lock()
	want := maps.Clone(d.written)
	d.mu.Unlock()
	maps.Copy(want, d.heldAt)
	d.await(func() string {
		got := d.countRows()
		for key, n := range want {
			_, isHeld := d.heldAt[key]
			require.False(d.t, isHeld && got[key] > n, "%s has passed its bad event", key)
			if got[key] < n {
				return fmt.Sprintf("%s has %d of %d events", key, got[key], n)
			}
		}
		listed := d.heldKeys()
		if !slices.Equal(listed, slices.Sorted(maps.Keys(d.heldAt))) {
			return fmt.Sprint("the held keys are ", listed)
		}
		return ""
	})
}

// countRows returns the number of rows of each key, which must be its first events in order.
func (d *deployment) countRows() map[string]int64 {
	d.t.Helper()
	rows, err := d.pool.Query(d.t.Context(), `SELECT stream, number, release FROM effects ORDER BY seq`)
	require.NoError(d.t, err)
	counts := make(map[string]int64)
	var key, name string
	var number int64
	_, err = pgx.ForEachRow(rows, []any{&key, &number, &name}, func() error {
		if number != counts[key] {
			return fmt.Errorf("%s has committed %d@%s in place of event %d", name, number, key, counts[key])
		}
		counts[key]++
		return nil
	})
	require.NoError(d.t, err)
	return counts
}

func (d *deployment) heldKeys() (keys []string) {
	for f, err := range listener.Failures(d.t.Context(), d.client, listener.SkippedStream("orders")) {
		require.NoError(d.t, err)
		keys = append(keys, f.Key)
	}
	slices.Sort(keys)
	return keys
}
