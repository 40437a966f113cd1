package sqltest

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// Processes join, leave, hang and die under load, while their partitions deadlock on shared counters. The pools have their default
// size, which for pgx can be less than the number of partitions. The counters must be exact, each account in order, and the shares
// even at the end.
//
// SEEDS and SEED work as in TestCountersUnderFire.
func TestPartitionsInPostgres(t *testing.T) {
	t.Parallel()
	all := []projector{{Kind: viaPgx}, {Kind: viaSQL, Batches: true}, {Kind: viaQueue, Batches: true}, {Kind: viaSQL}}
	for seed := range faultnet.Seeds(t, 1) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			for _, p := range testenv.ByLane(all[:1], all) {
				t.Run(fmt.Sprintf("%s/batches=%t", p.Kind, p.Batches), func(t *testing.T) {
					t.Parallel()
					shareUnderFire(t, p, seed)
				})
			}
		})
	}
}

func shareUnderFire(t *testing.T, p projector, seed uint64) {
	c := newPartitionedFire(t, p, seed)
	c.join()
	c.join()
	plan := slices.Repeat([]func(){c.join, c.leave, c.suspend, c.crash}, testenv.ByLane(1, 2))
	c.random.Shuffle(len(plan), func(i, j int) { plan[i], plan[j] = plan[j], plan[i] })
	for _, fault := range plan {
		if len(c.running()) < 2 {
			c.join()
		}
		fault()
	}
	c.await("a deadlock", func() bool {
		c.write(accounts)
		require.NoError(t, c.verify())
		return c.proxy.count(deadlock) > 0
	})
	c.awaitEvenShares()
	t.Logf("%d events and %d deadlocks", c.written, c.proxy.count(deadlock))
}

func TestPartitionsInPostgresFindAPlantedBug(t *testing.T) {
	t.Parallel()
	c := newPartitionedFire(t, projector{Kind: viaPgx, Bug: savesApart}, 1)
	c.join()
	c.proxy.arm(afterCommit("update counters"), (*link).cut)
	c.write(accounts)
	c.await("the cut", c.proxy.hasFired)
	require.ErrorContains(t, c.verify(), "counters")
}

const (
	partitions = 8
	accounts   = 24 // event n belongs to the account n%accounts
	deadlock   = "40P01"
	// partitionTTL leaves a transaction time to wait for the locks of several others on a busy machine.
	partitionTTL = 3 * time.Second
)

func accountOf(n int64) string { return strconv.FormatInt(n%accounts, 10) }

func accountKey(e eventstore.ResolvedEvent) string { return accountOf(e.Event.Number) }

// keepAccounts runs a listener with partitions until SIGTERM.
func (p projector) keepAccounts(ctx context.Context, client *eventstore.Client, store anyStore, cfg listener.Config) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	cfg.Partitions, cfg.LeaseTTL = p.Partitions, partitionTTL
	cfg.Key = accountKey
	var l *listener.Listener
	var err error
	if p.Batches {
		l, err = store.newTxBatch(client, cfg, func(ctx context.Context, tx txn, batch []eventstore.ResolvedEvent) error {
			for _, e := range batch {
				if err := book(ctx, tx, e); err != nil {
					return err
				}
			}
			return nil
		})
	} else {
		l, err = store.newTx(client, cfg, book)
	}
	if err != nil {
		return err
	}
	fmt.Println("ready")
	return l.Run(ctx)
}

// book records an event and its process. A fifth of the events also change both counters, half of them in the opposite order.
func book(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
	n := e.Event.Number
	if err := tx.write(ctx, `INSERT INTO effects (n, process) VALUES ($1, $2)`, n, os.Getpid()); err != nil {
		return err
	}
	if !isCounted(n) {
		return nil
	}
	first := n / 5 % 2
	if err := tx.write(ctx, addToCounter, n+1, first); err != nil {
		return err
	}
	if err := tx.write(ctx, `SELECT pg_sleep(0.002)`); err != nil {
		return err
	}
	return tx.write(ctx, addToCounter, n+1, 1-first)
}

func isCounted(n int64) bool { return n%5 == 0 }

// partitionedFire is a fire whose processes have partitions.
type partitionedFire struct {
	*fire
	observer *listener.Listener // never runs
}

func newPartitionedFire(t *testing.T, p projector, seed uint64) *partitionedFire {
	t.Helper()
	c := &partitionedFire{fire: &fire{fixture: newFixture(t, p.Kind), random: rand.New(rand.NewPCG(seed, 0))}}
	c.exec(`CREATE TABLE counters (id BIGINT PRIMARY KEY, total BIGINT NOT NULL); INSERT INTO counters VALUES (0, 0), (1, 0)`)
	c.exec(`ALTER TABLE effects ADD process BIGINT`)
	admin := database{c.direct.dialect, "pgx", shared.Source("postgres")}.open(t)
	_, err := admin.ExecContext(t.Context(), `ALTER ROLE `+c.role+` SET deadlock_timeout = 20`)
	require.NoError(t, err)
	p.Target, p.Source, p.Attempts, p.Partitions = c.target, c.source, 1, partitions
	c.projector = p
	cfg := strict()
	cfg.Store, cfg.Partitions = c.checkpoints, partitions
	cfg.Key = accountKey
	c.observer, err = listener.New(c.client, cfg, func(context.Context, eventstore.ResolvedEvent) error { return nil })
	require.NoError(t, err)
	t.Cleanup(func() {
		for i := range c.processes {
			c.kill(i)
		}
	})
	return c
}

// running returns the indexes of the running processes.
func (c *partitionedFire) running() (list []int) {
	for i, p := range c.processes {
		if p != nil {
			list = append(list, i)
		}
	}
	return list
}

func (c *partitionedFire) join() {
	c.t.Log("a process joins")
	c.write(2 * accounts)
	c.processes = append(c.processes, nil)
	c.start(len(c.processes) - 1)
}

// awaitBusy appends events, and returns a random process once it has handled the first of its share.
func (c *partitionedFire) awaitBusy() int {
	running := c.running()
	i, first := running[c.random.IntN(len(running))], c.written
	query := fmt.Sprintf(`SELECT n FROM effects WHERE n >= %d AND process = %d LIMIT 1`, first, c.processes[i].Process.Process.Pid)
	c.await("the work of a process", func() bool {
		if int64(len(c.effects()))+accounts > c.written {
			c.write(4 * accounts)
		}
		return len(c.numbers(c.db, query)) > 0
	})
	c.write(2 * accounts)
	time.Sleep(time.Duration(c.random.IntN(10)) * time.Millisecond)
	return i
}

func (c *partitionedFire) leave() {
	c.t.Log("a process leaves")
	i := c.awaitBusy()
	p := c.processes[i]
	require.NoError(c.t, p.Process.Process.Signal(syscall.SIGTERM))
	c.processes[i] = nil
	p.reading.Wait()
	_ = p.Wait()
	require.Contains(c.t, p.Stderr.String(), "the projector has ended: <nil>")
}

func (c *partitionedFire) crash() {
	c.t.Log("a process dies")
	c.kill(c.awaitBusy())
}

// suspend stops a process until the others have done its work.
func (c *partitionedFire) suspend() {
	c.t.Log("a process hangs")
	p := c.processes[c.awaitBusy()].Process.Process
	require.NoError(c.t, p.Signal(syscall.SIGSTOP))
	c.write(accounts)
	require.NoError(c.t, c.verify())
	c.write(2 * accounts)
	require.NoError(c.t, p.Signal(syscall.SIGCONT))
}

// verify returns what is wrong with the read model at the moment when CatchUp returns.
func (c *partitionedFire) verify() error {
	ctx, cancel := context.WithTimeout(c.t.Context(), hangTimeout)
	defer cancel()
	if err := c.observer.WaitFor(ctx, stream, c.written-1); err != nil {
		return err
	}
	if len(c.numbers(c.db, fmt.Sprint(`SELECT n FROM effects WHERE n = `, c.written-1))) == 0 {
		return fmt.Errorf("WaitFor has confirmed the unhandled event %d", c.written-1)
	}
	if err := c.observer.CatchUp(ctx); err != nil {
		return err
	}
	var sum int64
	got, want := make(map[string][]int64), make(map[string][]int64)
	for _, n := range c.effects() {
		got[accountOf(n)] = append(got[accountOf(n)], n)
	}
	for n := range c.written {
		want[accountOf(n)] = append(want[accountOf(n)], n)
		if isCounted(n) {
			sum += n + 1
		}
	}
	var wrong []error
	totals := c.numbers(c.db, `SELECT total FROM counters`)
	if !slices.Equal(totals, []int64{sum, sum}) {
		wrong = append(wrong, fmt.Errorf("the counters are %v, want %d", totals, sum))
	}
	for account := range want {
		if !slices.Equal(got[account], want[account]) {
			wrong = append(wrong, fmt.Errorf("account %s has the events %v, want %v", account, got[account], want[account]))
		}
	}
	return errors.Join(wrong...)
}

// awaitEvenShares appends an event for each account until the shares of the processes that handle them differ by at most one.
func (c *partitionedFire) awaitEvenShares() {
	c.await("even shares", func() bool {
		first := c.written
		c.write(accounts)
		require.NoError(c.t, c.verify())
		owners, shares := make(map[uint32]int64), make(map[int64]int)
		for i, pid := range c.numbers(c.db, fmt.Sprintf(`SELECT process FROM effects WHERE n >= %d ORDER BY n`, first)) {
			owners[crc32.ChecksumIEEE([]byte(accountOf(first+int64(i))))%partitions] = pid
		}
		require.Len(c.t, owners, partitions)
		for _, pid := range owners {
			shares[pid]++
		}
		sizes := slices.Collect(maps.Values(shares))
		return len(shares) == len(c.running()) && slices.Max(sizes)-slices.Min(sizes) <= 1
	})
}
