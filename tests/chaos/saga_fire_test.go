package chaos_test

import (
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// Two replicas run a shop with steps, calls and deadlines. They are stopped, killed and frozen, also in the middle of
// New and of a takeover. They lose replies, are replayed, and go back and forth between four releases, while their
// providers have outages. An oracle then checks the rules of package saga against the shop's events and the providers'
// requests.
func TestSagasUnderFire(t *testing.T) {
	var total sagaTotals
	for seed := range faultnet.Seeds(t, testenv.ByLane(4, 40)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			r := newSagaPlan(seed).runOnServer(t)
			total.add(r)
			r.requireNoProblem(t)
		})
	}
	t.Log(&total)
}

// selectProtocol applies the protocol of the plan, unless the environment asks for gRPC in all tests.
func (p *sagaPlan) selectProtocol(t *testing.T) {
	t.Helper()
	if overgrpc.Embedded() {
		p.grpc = testenv.GRPC.Get()
	}
	t.Setenv(string(testenv.GRPC), p.grpc)
}

func (p *sagaPlan) runOnServer(t *testing.T) (r *sagaRun) {
	t.Helper()
	p.selectProtocol(t)
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		r = &sagaRun{sagaPlan: p, t: t, url: srv.DirectURL(), dial: srv.Dial}
		r.play()
	})
	return r
}

func (r *sagaRun) requireNoProblem(t *testing.T) {
	t.Helper()
	if r.problem != "" {
		failRun(t, r.seed, r.problem, r.sagaPlan, r.report())
	}
}

// sagaTotals adds up what the runs have met.
type sagaTotals struct {
	sagaCounts
	processes, kills, lostReplies int
}

func (s *sagaTotals) add(r *sagaRun) {
	counts := r.history.counts
	s.commands += counts.commands
	s.withoutEvents += counts.withoutEvents
	s.timedCommands += counts.timedCommands
	s.decisions += counts.decisions
	s.punctual += counts.punctual
	s.waits += counts.waits

	s.processes += len(r.processes)
	s.lostReplies += int(r.lostReplies.Load())
	s.kills += int(r.kills.Load())
}

func (s *sagaTotals) String() string {
	return fmt.Sprintf("%d processes, %d of them killed, %d lost replies; %d commands and calls, %d of them without events and %d timed; "+
		"%d decisions of deadlines, %d deadlines with a limit of %v, %d waits of a process for a step",
		s.processes, s.kills, s.lostReplies, s.commands, s.withoutEvents, s.timedCommands, s.decisions, s.punctual, longestDelay, s.waits)
}
