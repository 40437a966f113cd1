//go:debug randseednop=0

package swarm

import (
	"fmt"
	jitter "math/rand" //nolint:depguard // package backoff draws from its global source
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

func TestSwarm(t *testing.T) {
	if os.Getenv("SEEDS") == "" && os.Getenv("SEED") == "" {
		t.Skip("NOT TESTED: set SEEDS, or run .ci/run full swarm")
	}
	forced, banned := strings.Fields(os.Getenv("WITH")), strings.Fields(os.Getenv("WITHOUT"))
	skipped := uint64(numberIn(t, "SKIP_SEEDS", 0))
	var runs, rows, confirmations int
	for seed := range faultnet.Seeds(t, 0) {
		p := drawPlan(skipped+seed, forced, banned)
		t.Run(fmt.Sprint(p.seed), func(t *testing.T) {
			w := play(t, p)
			runs, rows, confirmations = runs+1, rows+w.oracle.applications, confirmations+w.oracle.confirmations
			if !w.trace.isSound() {
				report(t, w, 40)
			}
		})
	}
	t.Logf("%d runs have checked %d rows and %d confirmations", runs, rows, confirmations)
}

func TestRepeat(t *testing.T) {
	w := playUntilItFails(t, planIn(t), numberIn(t, "TRIES", 20))
	if w != nil {
		report(t, w, len(w.trace.lines))
	}
}

func TestShrink(t *testing.T) {
	tries := numberIn(t, "TRIES", 2)
	smallest := playUntilItFails(t, planIn(t), 10*tries)
	require.NotNil(t, smallest, "the plan has passed %d times; raise TRIES", 10*tries)
	shrink(smallest.plan, func(p plan) bool {
		w := playUntilItFails(t, p, tries)
		breaksSameRule := w != nil && w.trace.rule() == smallest.trace.rule()
		if breaksSameRule {
			smallest = w
		}
		return breaksSameRule
	})
	report(t, smallest, len(smallest.trace.lines))
}

// shrink drops steps, options and writes from a plan for as long as it fails.
func shrink(p plan, fails func(plan) bool) plan {
	try := func(options []string, steps []step) {
		smaller := newPlan(p.seed, options, steps)
		if fails(smaller) {
			p = smaller
		}
	}
	dropSteps := func(size int) {
		for i := len(p.steps) - size; i >= 0; i -= size {
			try(p.options, slices.Concat(p.steps[:i], p.steps[i+size:]))
		}
	}
	dropSteps(8)
	dropSteps(4)
	dropSteps(1)
	for _, name := range p.options {
		try(slices.DeleteFunc(slices.Clone(p.options), func(other string) bool { return other == name }), p.steps)
	}
	for i := range p.steps {
		fewer := slices.Clone(p.steps)
		fewer[i].writes = min(fewer[i].writes/8, 3)
		try(p.options, fewer)
	}
	dropSteps(1)
	return p
}

func play(t *testing.T, p plan) (w *world) {
	t.Helper()
	jitter.Seed(int64(p.seed)) //nolint:staticcheck // see the import
	synctest.Test(t, func(t *testing.T) {
		w = newWorld(t, p)
		w.run()
	})
	return w
}

// playUntilItFails returns the run that has a finding, or nil.
func playUntilItFails(t *testing.T, p plan, tries int) *world {
	t.Helper()
	for range tries {
		w := play(t, p)
		if !w.trace.isSound() {
			return w
		}
	}
	return nil
}

// report fails the test with the last lines of the trace.
func report(t *testing.T, w *world, lines int) {
	t.Helper()
	last := w.trace.lines[max(0, len(w.trace.lines)-lines):]
	t.Errorf(`%s
FINDING %s
To repeat it with the whole trace, and to shrink it:
export PLAN='%v'
go test -cpu 1 -run TestRepeat ./tests/swarm
go test -cpu 1 -run TestShrink ./tests/swarm`, strings.Join(last, "\n"), w.trace.finding, w.plan)
}

func planIn(t *testing.T) plan {
	t.Helper()
	text := os.Getenv("PLAN")
	if text == "" {
		t.Skip("NOT TESTED: this needs the PLAN that a failure of TestSwarm prints")
	}
	p, err := parsePlan(text)
	require.NoError(t, err)
	return p
}

func numberIn(t *testing.T, variable string, otherwise int) int {
	t.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return otherwise
	}
	n, err := strconv.Atoi(text)
	require.NoError(t, err, variable)
	return n
}
