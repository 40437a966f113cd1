package chaos_test

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// run carries out the plan in virtual time with the embedded server.
func (p *groupPlan) run(t *testing.T, frameFilter frameFilter, join joiner) (r *groupRun) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r = p.start(t, memnet.New(), frameFilter, join, eventstoretest.ForceEmbedded())
		r.play()
	})
	return r
}

// Workers consume several groups over lines that break. They fail, hang, forget messages, crash and start again.
// Meanwhile groups are updated, deleted and created again, parked messages are replayed, and the server is restarted.
// Each message must be acknowledged, skipped or parked in the end. Until then the server must deliver it again with
// the right retry count. It must respect the windows and the order of the strategy.
func TestGroupsUnderFire(t *testing.T) {
	var events, deliveries, repeated, faults, joins int
	for seed := range faultnet.Seeds(t, testenv.ByLane(5, 20)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			r := newGroupPlan(seed).run(t, nil, joinReal)
			events += len(r.ids) * len(r.groups)
			for _, s := range r.wire.log {
				switch s.kind {
				case entryDelivery:
					deliveries++
					if s.retries > 0 {
						repeated++
					}
				case entryJoin:
					joins++
				default:
				}
			}
			for _, l := range r.lines {
				faults += l.Fired()
			}
			if wrong := r.check(); wrong != "" {
				failRun(t, seed, wrong, r.groupPlan, r.report())
			}
		})
	}
	t.Logf("%d faults on lines, consumers joined %d times, %d events for groups, %d deliveries, %d of them repeated", faults, joins, events, deliveries, repeated)
}

// The same plans, compressed, run in real time with the server that the environment names. Rules that need exact
// times are not checked.
func TestGroupsUnderFireOnARealServer(t *testing.T) {
	if testenv.TCP.Get() == "" {
		t.Skip("NOT TESTED: GOEVENTSTORE_TEST_TCP does not name a real server")
	}
	network := realNetwork(t)
	const longest = 12 * time.Second
	for seed := range uint64(3) {
		t.Run(strconv.FormatUint(seed+1, 10), func(t *testing.T) {
			t.Parallel()
			p := newGroupPlan(seed + 1)
			p.shorten(longest)
			r := p.start(t, network(t), nil, joinReal)
			r.play()
			if wrong := r.check(); wrong != "" {
				t.Fatalf("%s\n\nPlan of seed %d:\n%v\nWhat happened:\n%s", wrong, seed+1, r.groupPlan, r.report())
			}
			t.Logf("%d events, %d recorded frames", len(r.ids), len(r.wire.log))
		})
	}
}
