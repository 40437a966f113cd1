package sqltest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// Two or three processes keep counters that are not idempotent, while bad events arrive and each fault happens. The
// counters must be exact, the events applied in order, and only the bad ones given up.
//
// The environment variable SEEDS is the number of seeds, and SEED runs only one. A seed fixes the order of the faults and
// the random choices, but not how the processes interleave.
func TestCountersUnderFire(t *testing.T) {
	t.Parallel()
	for seed := range faultnet.Seeds(t, 1) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { // one at a time, because each starts many processes
			for _, kind := range everywhere {
				for name, batches := range map[string]bool{"NewTx": false, "NewTxBatch": true} {
					t.Run(string(kind)+"/"+name, func(t *testing.T) {
						t.Parallel()
						countUnderFire(t, projector{Kind: kind, Batches: batches}, seed)
					})
				}
			}
		})
	}
}

func countUnderFire(t *testing.T, p projector, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	g := newFire(t, p, random, 2+random.IntN(2))
	plan := faultsOf(p.Kind)
	random.Shuffle(len(plan), func(i, j int) { plan[i], plan[j] = plan[j], plan[i] })
	settles := random.Perm(len(plan))[:len(plan)/3] // after the others, the next fault hits the recovery
	for i, fault := range plan {
		t.Log(fault.name)
		fault.inject(g)
		if slices.Contains(settles, i) {
			require.NoError(t, g.settle())
		}
	}
	g.append(g.badTypes...)
	require.NoError(t, g.settle())
	t.Logf("%d events, of which %d are bad", g.written, len(g.bad))
}

// Each of these bugs is harmless until a certain fault happens, and then the test above must find it.
func TestCountersFindPlantedBugs(t *testing.T) {
	t.Parallel()
	for planted, inject := range map[bug]func(*fire){
		savesApart:   cutAt(afterCommit),
		hidesSetback: (*fire).promoteReplica,
	} {
		for _, kind := range testenv.ByLane(bothStores[len(bothStores)-1:], bothStores) {
			t.Run(string(planted)+"/"+string(kind), func(t *testing.T) {
				t.Parallel()
				// A second process could repair what the first one hides.
				g := newFire(t, projector{Kind: kind, Bug: planted}, rand.New(rand.NewPCG(1, 0)), 1)
				inject(g)
				require.ErrorContains(t, g.settle(), "counters")
			})
		}
	}
}

// fire is a fixture with counters, projectors and its own PostgreSQL.
type fire struct {
	*fixture
	random    *rand.Rand
	server    *pg.Server
	badTypes  []string
	projector projector
	processes []*process

	mu     sync.Mutex
	newest progress // guarded by mu
}

// process is a running projector.
type process struct {
	*kills.Process
	isReady atomic.Bool
	reading sync.WaitGroup
}

// progress says that a process has begun to handle an event.
type progress struct {
	process int
	event   int64
}

func newFire(t *testing.T, p projector, random *rand.Rand, processes int) *fire {
	t.Helper()
	g := &fire{random: random, processes: make([]*process, processes)}
	if p.Kind == viaSQLite {
		g.fixture = newFixture(t, p.Kind)
		g.badTypes = badEverywhere
	} else {
		g.server = pg.Run(t)
		g.fixture = fixtureOn(t, p.Kind, g.server)
		g.source += " lock_timeout=150" // unlike statement_timeout, it lets a busy machine finish its statements
		g.badTypes = badInPostgres
	}
	g.exec(`CREATE TABLE counters (id BIGINT PRIMARY KEY, total BIGINT NOT NULL)`)
	for id := range counters {
		g.exec(fmt.Sprintf(`INSERT INTO counters VALUES (%d, 0)`, id))
	}
	p.Target, p.Source, p.Attempts = g.target, g.source, 1+random.IntN(2)
	g.projector = p
	t.Cleanup(func() {
		for i := range g.processes {
			g.kill(i)
		}
	})
	for i := range g.processes {
		g.start(i)
	}
	g.write(1)
	g.awaitCheckpoint()
	return g
}

// start starts a projector, and waits until it has opened its store.
func (g *fire) start(i int) {
	settings, err := json.Marshal(g.projector)
	require.NoError(g.t, err)
	p := &process{Process: kills.Start(g.t, context.WithoutCancel(g.t.Context()), projectorVariable+"="+string(settings))}
	g.processes[i] = p
	p.reading.Go(func() {
		for p.Lines.Scan() {
			p.isReady.Store(true)
			n, err := strconv.ParseInt(p.Lines.Text(), 10, 64)
			if err == nil {
				g.advance(progress{i, n})
			}
		}
	})
	g.await("the start of a process", p.isReady.Load)
}

func (g *fire) advance(to progress) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if to.event > g.newest.event {
		g.newest = to
	}
}

// furthest returns the report about the newest event.
func (g *fire) furthest() progress {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.newest
}

// kill kills a projector, which must still be running.
func (g *fire) kill(i int) {
	p := g.processes[i]
	if p == nil {
		return
	}
	g.processes[i] = nil
	p.Kill()
	p.reading.Wait()
	_ = p.Wait()
	if p.ProcessState.Exited() {
		g.t.Errorf("process %d has ended by itself: %v", i, p.ProcessState)
	}
	if g.t.Failed() {
		log := p.Stderr.String()
		g.t.Logf("the log of process %d ends with:\n%s", i, log[max(0, len(log)-3000):])
	}
}

// feed appends up to 40 events, a few of which are bad.
func (g *fire) feed() {
	types := slices.Repeat([]string{goodEvent}, 1+g.random.IntN(40))
	for i := range types {
		if g.random.IntN(40) == 0 {
			types[i] = g.badTypes[g.random.IntN(len(g.badTypes))]
		}
	}
	g.append(types...)
}

// feedUntil keeps the projectors busy until a condition holds.
func (g *fire) feedUntil(what string, holds func() bool) {
	g.t.Helper()
	g.feed()
	g.await(what, func() bool {
		if holds() {
			return true
		}
		if g.stored() == eventstore.After(g.written-1) {
			g.feed()
		}
		return false
	})
}

// settle waits until the projectors have caught up, and returns what is wrong with the read model.
func (g *fire) settle() error {
	g.t.Helper()
	g.write(1)
	wrong := g.check()
	want := make([]int64, counters)
	for _, n := range g.good() {
		want[n%counters] += n + 1
	}
	got := g.numbers(g.db, `SELECT total FROM counters ORDER BY id`)
	if !slices.Equal(got, want) {
		return errors.Join(fmt.Errorf("the counters are %v, want %v", got, want), wrong)
	}
	return wrong
}
