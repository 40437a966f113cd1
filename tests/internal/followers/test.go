package followers

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

// Test runs one plan for each seed, and takes the kinds in turn. each is the number of seeds for a kind, unless SEEDS
// or SEED is set. Kinds that need real time run in parallel.
func Test(t *testing.T, kinds []*Kind, each int) {
	t.Helper()
	var all runCounts
	t.Cleanup(func() { t.Log(&all) })
	for seed := range faultnet.Seeds(t, each*len(kinds)) {
		k := kinds[int(seed%uint64(len(kinds)))]
		t.Run(fmt.Sprintf("%d %s", seed, k.Name), func(t *testing.T) {
			if k.RealTime {
				t.Parallel()
			}
			r := play(t, k, seed)
			all.add(r)
			if wrong := r.check(); wrong != "" {
				repeat := faultnet.Repeat(t, faultnet.Random(seed, faultnet.Options{}))
				t.Fatalf("%s\n\nRepeat this run: %s\n\nPlan of seed %d: %v\nWhat happened:\n%v", wrong, repeat, seed, r.plan, r.tape)
			}
		})
	}
}

// RequireCaught runs plans with a follower that is broken on purpose until the checker finds a mistake. The text of
// the mistake must match want.
func RequireCaught(t *testing.T, k *Kind, want string) {
	t.Helper()
	const plans = 300 // most mistakes show in the first plan, but some need a rare order of goroutines
	for seed := range uint64(plans) {
		wrong := play(t, k, seed).check()
		if wrong == "" {
			continue
		}
		require.Regexp(t, want, wrong)
		first, _, _ := strings.Cut(wrong, "\n")
		t.Logf("found with seed %d: %s", seed, first)
		return
	}
	t.Fatalf("the checker has found no mistake with %d plans, expected one that matches %q", plans, want)
}

// runCounts counts what happened in all runs.
type runCounts struct {
	mu                             sync.Mutex // guards the fields below
	events, handled, lives, faults int
}

func (a *runCounts) add(r *Run) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.events += len(r.sourceEvents)
	for _, e := range r.tape.entries {
		if e.kind == finished {
			a.handled += len(e.events)
		}
	}
	for _, q := range r.running {
		a.lives += q.lives
		a.faults += q.fired
	}
}

func (a *runCounts) String() string {
	return fmt.Sprintf("%d events, handled %d times by %d lives of processes, %d faults on their connections", a.events, a.handled, a.lives, a.faults)
}
