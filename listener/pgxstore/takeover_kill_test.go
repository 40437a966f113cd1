package pgxstore_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// takeoverVariable turns TestAStandbyTakesOverFromAKilledProcess into a replica. Its value is a takeoverProcess in JSON.
const takeoverVariable = "PGXSTORE_TAKEOVER_REPLICA"

// takeoverProcess describes a replica that runs in a process of its own.
type takeoverProcess struct {
	Source, Events, Owner string
	Partitions            int
	LeaseTTL              time.Duration
	Hangs                 bool // the handler never returns
}

// run runs the replica until the process of the test ends.
func (p takeoverProcess) run(t *testing.T) {
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()

	client, err := eventstore.Connect(t.Context(), p.Events)
	require.NoError(t, err)
	pool, err := pgxpool.New(t.Context(), p.Source)
	require.NoError(t, err)

	cfg := takeoverConfig(p.Owner)
	cfg.Partitions = p.Partitions
	cfg.LeaseTTL = p.LeaseTTL
	l, err := listener.NewTx(client, cfg, openStore(t, pool), func(ctx context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		err := takeoverHandler(p.Owner)(ctx, tx, e)
		if p.Hangs {
			fmt.Println("in the handler")
			select {}
		}
		return err
	})
	require.NoError(t, err)

	fmt.Println("running")
	require.NoError(t, l.Run(t.Context()))
}

// spawn starts a replica, and returns when it is about to call Run.
func (r *takeoverRig) spawn(p takeoverProcess) (process *kills.Process, kill func()) {
	r.tb.Helper()
	p.Source = r.source + " application_name=" + r.schema + p.Owner
	p.Events = r.events.URL()
	encoded, err := json.Marshal(p)
	require.NoError(r.tb, err)

	process = kills.Start(r.tb, context.Background(), takeoverVariable+"="+string(encoded), "-test.run=^TestAStandbyTakesOverFromAKilledProcess$")
	kill = sync.OnceFunc(func() {
		process.Kill()
		_ = process.Wait()
	})
	r.tb.Cleanup(kill)
	require.True(r.tb, process.Lines.Scan())
	require.Equal(r.tb, "running", process.Lines.Text())
	return process, kill
}

// awaitPartitionOwners waits until so many replicas have the leases of all partitions.
func (r *takeoverRig) awaitPartitionOwners(partitions, owners int) {
	r.tb.Helper()
	r.await(`SELECT count(*) = $1 AND count(DISTINCT owner) = $2 FROM checkpoints WHERE name LIKE 'orders/partition-%' AND owner LIKE '%+%'`,
		partitions, owners)
}

func TestAStandbyTakesOverFromAKilledProcess(t *testing.T) {
	if encoded := os.Getenv(takeoverVariable); encoded != "" {
		var p takeoverProcess
		require.NoError(t, json.Unmarshal([]byte(encoded), &p))
		p.run(t)
		return
	}

	t.Parallel()
	r := newTakeoverRig(t, nil)
	_, kill := r.spawn(takeoverProcess{Owner: "a", LeaseTTL: takeoverTTL})
	require.Equal(t, "a", r.nextHandler())
	r.newPod("b", "").follow(takeoverConfig("b"))

	kill()
	require.Equal(t, "b", r.nextHandler())
}

func TestTheOnlyReplicaResumesAfterAKillInATransaction(t *testing.T) {
	t.Parallel()
	r := newTakeoverRig(t, nil)
	process, kill := r.spawn(takeoverProcess{Owner: "a", LeaseTTL: takeoverTTL, Hangs: true})
	r.write(1)
	require.True(t, process.Lines.Scan())
	require.Equal(t, "in the handler", process.Lines.Text())

	kill()
	r.newPod("b", "").follow(takeoverConfig("b"))
	require.Equal(t, "b", r.nextHandler())
}

// The first instance reads the membership records for the others, so its death is noticed in another way than theirs.
func TestPartitionsMoveAwayFromAKilledProcess(t *testing.T) {
	t.Parallel()
	const partitions = 3
	for name, victim := range map[string]int{"the first instance": 0, "another instance": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTakeoverRig(t, nil)
			var kill func()
			for i, owner := range []string{"a", "b", "c"} {
				if i == victim {
					_, kill = r.spawn(takeoverProcess{Owner: owner, Partitions: partitions, LeaseTTL: takeoverTTL})
				} else {
					cfg := takeoverConfig(owner)
					cfg.Partitions = partitions
					r.newPod(owner, "").follow(cfg)
				}

				// Let no instance join while another acquires a lease. If that call is canceled during its commit, the
				// lease is taken and has to expire.
				r.awaitPartitionOwners(partitions, i+1)
			}
			r.write(20)

			kill()
			r.write(20)
			r.awaitRows()
			r.awaitPartitionOwners(partitions, 2)
		})
	}
}

// BenchmarkTakeover reports the median time from a kill until the events that are written next are applied, with the default
// LeaseTTL. A CONNECTION LIMIT makes the leases expire. Run it with -benchtime 7x.
func BenchmarkTakeover(b *testing.B) {
	for _, test := range []struct {
		name                 string
		partitions, replicas int
		mustExpire           bool
	}{
		{"lock", 0, 2, false},
		{"lock, 8 partitions on 2 replicas", 8, 2, false},
		{"lock, 8 partitions on 4 replicas", 8, 4, false},
		{"expiry", 0, 2, true},
		{"expiry, 8 partitions on 2 replicas", 8, 2, true},
	} {
		b.Run(test.name, func(b *testing.B) {
			var times []time.Duration
			for b.Loop() {
				times = append(times, measureTakeover(b, test.partitions, test.replicas, test.mustExpire))
			}

			slices.Sort(times)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(times[len(times)/2].Seconds(), "median-s")
			b.ReportMetric(times[len(times)-1].Seconds(), "max-s")
		})
	}
}

func measureTakeover(b *testing.B, partitions, replicas int, mustExpire bool) time.Duration {
	b.Helper()
	const streams = 40 // enough to reach each partition
	r := newTakeoverRig(b, nil)
	if mustExpire {
		r.exec(`CREATE ROLE ` + r.schema + ` LOGIN SUPERUSER CONNECTION LIMIT 100`)
		r.source += " user=" + r.schema
	}

	var killers []func()
	for i := range replicas {
		_, kill := r.spawn(takeoverProcess{Owner: fmt.Sprint("pod", i), Partitions: partitions})
		defer kill()
		killers = append(killers, kill)
		r.await(`SELECT count(DISTINCT owner) >= $1 FROM checkpoints WHERE owner <> ''`, min(i, partitions)+1)
	}
	time.Sleep(2*time.Second + rand.N(1500*time.Millisecond)) // the second term is the interval at which the others look
	r.write(streams)                                          // the commits renew the leases, which is the worst case
	r.awaitRows()

	began := time.Now()
	killers[0]()
	r.write(streams)
	r.awaitRows()
	return time.Since(began)
}
