package quorum

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// canLead reports whether a node runs and is in touch with a majority.
func (b *bench) canLead(id int) bool {
	votes := 0
	for other := range b.world.Nodes() {
		if b.world.CanReach(id, other) {
			votes++
		}
	}
	return b.world.CanReach(id, id) && b.world.isMajority(votes)
}

// TestPromoteInAnyState promotes nodes after random faults, while leaders write. It always succeeds in a few seconds,
// and no leader publishes an uncommitted entry meanwhile.
func TestPromoteInAnyState(t *testing.T) {
	t.Parallel()
	for seed := range testenv.ByLane[uint64](25, 2000) {
		random := rand.New(rand.NewPCG(seed, 9))
		size := []int{1, 2, 3, 3, 3, 5}[random.IntN(6)]
		b := newBench(t, size, seed)
		var proposed []*Entry
		for range 8 {
			for range random.IntN(5) {
				proposed = append(proposed, b.do(random.IntN(9), random.IntN(size))...)
				b.run(time.Duration([]int{0, 1, 3, 50, 500, 3000, 12000}[random.IntN(7)]) * time.Millisecond)
			}
			id, startedAt, published := random.IntN(size), b.now, len(b.world.publishedUncommitted)
			for b.canLead(id) && !b.world.Promote(id) {
				require.Less(t, b.now.Sub(startedAt), 8*time.Second, "seed %d", seed)
				for other := range size {
					if !b.world.Status(other).Resigning {
						proposed = append(proposed, b.propose(other))
					}
				}
				b.run(10 * time.Millisecond)
			}
			b.world.EndPromotion()
			if b.canLead(id) {
				require.Equal(t, id, b.leader(), "seed %d", seed)
				require.Len(t, b.world.publishedUncommitted, published, "seed %d", seed)
				e := b.propose(id)
				b.run(4 * time.Second)
				require.Contains(t, b.history, e, "seed %d", seed)
				require.True(t, b.world.Leads(id), "seed %d: it stays the leader", seed)
			}
		}
		b.recoverAndCheck(slices.DeleteFunc(proposed, func(e *Entry) bool { return e == nil }))
	}
}

func TestSimultaneousElectionsDoNotWaitForATimeout(t *testing.T) {
	t.Parallel()
	for _, size := range []int{3, 5} {
		for seed := range uint64(5) {
			b := newBench(t, size, seed)
			b.run(10 * time.Second)
			require.Empty(t, b.steady())
			old := b.leader()
			b.world.Partition(old)
			for _, n := range b.world.nodes {
				if n.id != old {
					n.coordinate()
				}
			}
			b.run(electionTimeout / 2)
			require.NotContains(t, []int{old, nobody}, b.leader(), "%d nodes, seed %d", size, seed)
		}
	}
}
