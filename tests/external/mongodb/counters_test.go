//go:build linux

package mongodb

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
)

// Two processes keep counters with the code of the manual, while each fault happens. The counters must be exact.
//
// The environment variable SEEDS is the number of seeds, and SEED runs only one. A seed fixes the order of the faults and
// the random choices, but not how the processes interleave.
func TestCountersUnderFire(t *testing.T) {
	set := runReplicaSet(t, 3)
	for seed := range faultnet.Seeds(t, 1) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			require.NoError(t, newFire(t, set, seed, "").suffer(faults), "to repeat this, set SEED=%d", seed)
		})
	}
}

// The test above must fail without the guard, and with a write concern below majority. Single faults show that they do what their
// names say.
func TestCountersFindPlantedBugs(t *testing.T) {
	set := runReplicaSet(t, 3)
	for _, c := range []struct {
		name   string
		bug    bug
		faults []fault
	}{
		{"all faults", noGuard, faults},
		{"a kill", noGuard, []fault{killAfterWrite}},
		{"a freeze", noGuard, []fault{freezeBeforeWrite}},
		{"a refused write", noGuard, []fault{refuseWrite}},
		{"a rollback", noMajority, []fault{rollBack}},
	} {
		t.Run(string(c.bug)+"/"+c.name, func(t *testing.T) {
			require.ErrorIs(t, newFire(t, set, 1, c.bug).suffer(c.faults), errWrongCounters)
		})
	}
}

// fire is a fixture with instances in processes of their own.
type fire struct {
	*fixture
	set       *replicaSet
	random    *rand.Rand
	instance  instance
	processes [2]*process
}

// process is a running instance.
type process struct {
	*kills.Process
	said    sync.Map // its keys are the lines that nobody has waited for yet
	reading sync.WaitGroup
}

func newFire(t *testing.T, set *replicaSet, seed uint64, planted bug) *fire {
	t.Helper()
	set.awaitHealth(t)
	g := &fire{fixture: newFixture(t, set), set: set, random: rand.New(rand.NewPCG(seed, 0))}
	g.instance = instance{
		Target: g.server.DirectURL(), URI: set.uri, Database: g.accounts.Database().Name(),
		Traps: t.TempDir(), BatchSize: 20 + g.random.IntN(81), Bug: planted,
	}
	t.Cleanup(g.killAll)
	g.startAll()
	g.feed()
	g.awaitCheckpoint()
	return g
}

// suffer injects the faults in random order, and returns the first difference between the read model and the events.
func (g *fire) suffer(plan []fault) error {
	plan = slices.Clone(plan)
	g.random.Shuffle(len(plan), func(i, j int) { plan[i], plan[j] = plan[j], plan[i] })
	for i, fault := range plan {
		g.tb.Logf("%s %s", time.Now().Format(time.TimeOnly), fault.name)
		fault.inject(g)
		g.feed()
		// Otherwise the next fault hits the recovery. But a restore would repair what is wrong before it is seen.
		settles := g.random.IntN(2) == 0 || i == len(plan)-1 || plan[i+1].name == restoreBackup.name
		if !settles {
			continue
		}
		g.awaitCheckpoint()
		err := g.check()
		if err != nil {
			return err
		}
	}
	return nil
}

// feed appends about 100 events, for new accounts and for existing ones.
func (g *fire) feed() {
	for range 20 + g.random.IntN(40) {
		amounts := make([]int64, 1+g.random.IntN(4))
		for i := range amounts {
			amounts[i] = 1 + g.random.Int64N(1_000_000)
		}
		g.deposit(fmt.Sprint(g.random.IntN(len(g.want)+1)), amounts...)
	}
}

// awaitCheckpoint waits until the stored checkpoint has passed all events, and none is held.
func (g *fire) awaitCheckpoint() {
	g.tb.Helper()
	ctx, cancel := context.WithTimeout(g.tb.Context(), hangTimeout)
	defer cancel()
	require.NoError(g.tb, g.newListener().CatchUp(ctx))
}

// trap returns the index of the process that has run into the trap.
func (g *fire) trap(name string) int {
	require.NoError(g.tb, os.WriteFile(filepath.Join(g.instance.Traps, name), nil, 0o600))
	g.feed()
	return g.awaitLine(name)
}

// awaitLine returns the index of the process that prints the line.
func (g *fire) awaitLine(line string) (index int) {
	await(g.tb, line, func() bool {
		index = slices.IndexFunc(g.processes[:], func(p *process) bool {
			_, hasSaid := p.said.LoadAndDelete(line)
			return hasSaid
		})
		return index >= 0
	})
	return index
}

func (g *fire) start(i int) {
	settings, err := json.Marshal(g.instance)
	require.NoError(g.tb, err)
	p := &process{Process: kills.Start(g.tb, context.WithoutCancel(g.tb.Context()), instanceVariable+"="+string(settings))}
	g.processes[i] = p
	p.reading.Go(func() {
		for p.Lines.Scan() {
			p.said.Store(p.Lines.Text(), true)
		}
	})
}

// kill kills an instance, which must still be running.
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
		g.tb.Errorf("process %d has ended by itself: %v", i, p.ProcessState)
	}
	if g.tb.Failed() {
		log := p.Stderr.String()
		g.tb.Logf("the log of process %d ends with:\n%s", i, log[max(0, len(log)-3000):])
	}
}

func (g *fire) startAll() {
	for i := range g.processes {
		g.start(i)
	}
}

func (g *fire) killAll() {
	for i := range g.processes {
		g.kill(i)
	}
}
