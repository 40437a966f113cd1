package chaos_test

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// The plans of TestSagasUnderFire run on a cluster whose nodes are killed, paused, cut off and elected meanwhile. The
// first four seeds have TCP and gRPC, each with clients that prefer the leader and with clients that prefer a follower.
//
// The dialects are those that lose no confirmed event in an election, because no saga can take a call back.
func TestSagasThroughElections(t *testing.T) {
	var total sagaTotals
	for seed := range faultnet.Seeds(t, testenv.ByLane(2, 8)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			r := newSagaPlan(seed).runOnCluster(t)
			total.add(r)
			r.requireNoProblem(t)
		})
	}
	t.Log(&total)
}

func (p *sagaPlan) runOnCluster(t *testing.T) (r *sagaRun) {
	t.Helper()
	p.grpc = []string{"26.1", "", "23.10", ""}[(p.seed+p.seed/4*2)%4]
	p.selectProtocol(t)
	nodes := newerClusterPlan(p.seed)

	opts := []eventstoretest.Option{eventstoretest.InMemory()}
	if nodes.dialect != nil {
		opts = append(opts, eventstoretest.WithServer(server.Config{Dialect: *nodes.dialect}))
	}

	synctest.Test(t, func(t *testing.T) {
		s := eventstoretest.Cluster(t, 3, opts...)
		r = &sagaRun{sagaPlan: p, t: t, url: s.URL(), dial: s.Dial}
		if prefersFollower := p.seed/2%2 == 1; prefersFollower {
			r.options = []eventstore.Option{eventstore.WithPreference(cluster.Follower), eventstore.WithRequireLeader(false)}
		}

		r.disturb = func() {
			ctx, cancel := context.WithTimeout(t.Context(), sagaFaultsEnd-longestTakeover)
			defer cancel()

			var faults strings.Builder
			nodes.injectNodeFaults(ctx, newClusterHistory(), embeddedTarget{ClusterServer: s, t: t, paused: new(atomic.Int32)}, &faults)
			s.Ready()
			r.notef("the faults of the nodes are over:\n%s", &faults)
		}

		r.play()
		require.Empty(t, s.RolledBack())
	})
	return r
}
