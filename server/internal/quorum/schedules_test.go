package quorum

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// do does one of several things to a node, or writes an event.
func (b *bench) do(what, id int) (proposed []*Entry) {
	switch what {
	case 0:
		b.world.Kill(id)
	case 1, 2:
		b.start(id)
	case 3:
		b.world.Pause(id)
	case 4:
		b.world.Resume(id)
	case 5:
		b.world.Partition(id)
	case 6:
		b.world.Heal()
	default:
		for id := range b.world.Nodes() {
			if e := b.propose(id); e != nil {
				proposed = append(proposed, e)
			}
		}
	}
	return proposed
}

// recoverAndCheck repairs everything. It checks that all nodes then agree and that no committed entry is lost.
func (b *bench) recoverAndCheck(proposed []*Entry) {
	called := append([]*Entry{}, b.history...)
	b.slow = nil
	b.world.Heal()
	for id := range b.world.Nodes() {
		b.world.Resume(id)
		b.start(id)
	}
	b.run(20 * time.Second)
	require.Empty(b.tb, b.steady())
	e := b.propose(b.leader())
	b.run(5 * time.Millisecond)
	require.Same(b.tb, e, b.history[len(b.history)-1])
	for id := range b.world.Nodes() {
		require.True(b.tb, slices.Equal(b.history, b.world.Status(id).Log))
	}
	require.True(b.tb, slices.Equal(called, b.history[:len(called)]))
	there := make(map[*Entry]bool)
	for _, e := range b.history {
		there[e] = true
	}
	rolledBack := make(map[uuid.UUID]bool)
	for _, r := range b.world.RolledBack() {
		rolledBack[r.ID] = true
	}
	for _, e := range proposed {
		require.False(b.tb, there[e] && rolledBack[e.Records[0].ID])
	}
}

// TestCommittedEntriesSurviveFaults does random things to the nodes, but never removes their disks. Committed entries
// stay, and in the end all nodes agree.
func TestCommittedEntriesSurviveFaults(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.SampledFrom([]int{1, 2, 3, 3, 3, 5}).Draw(t, "nodes")
		b := newBench(t, size, rapid.Uint64().Draw(t, "seed"))
		node := rapid.IntRange(0, size-1)
		var proposed []*Entry
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			proposed = append(proposed, b.do(rapid.IntRange(0, 9).Draw(t, "what"), node.Draw(t, "node"))...)
			b.run(time.Duration(rapid.SampledFrom([]int{1, 3, 50, 500, 3000, 12000}).Draw(t, "ms")) * time.Millisecond)
		}
		b.recoverAndCheck(proposed)
	})
}

// TestElectionsInARow checks the milliseconds around elections, in which messages of old leaders may still arrive.
// Messages are slow here, and things happen while promises are requested, sent and counted.
func TestElectionsInARow(t *testing.T) {
	t.Parallel()
	for seed := range testenv.ByLane[uint64](30, 800) {
		random := rand.New(rand.NewPCG(seed, 7))
		size := []int{3, 3, 5}[random.IntN(3)]
		b := newBench(t, size, seed)
		if random.IntN(4) == 0 {
			b.world.Add(random.IntN(2) == 0)
		}
		longest := []time.Duration{2 * time.Millisecond, 20 * time.Millisecond, 100 * time.Millisecond, 2 * time.Second}[random.IntN(4)]
		b.delays(longest)
		var proposed []*Entry
		for range 12 {
			// The leader is gone, or another node believes so.
			switch leader := b.leader(); random.IntN(4) {
			case 0, 1:
				b.world.Partition(random.Perm(size)[:1+random.IntN(size-1)]...)
				b.run(300 * time.Millisecond)
				if random.IntN(2) == 0 {
					b.world.Heal()
				}
			case 2:
				if leader != nobody {
					b.world.Kill(leader)
				}
			default:
				if leader != nobody {
					b.world.Pause(leader)
					b.run(leaderTimeout)
				}
			}
			b.untilBallot(4 * time.Second)
			for range random.IntN(16) {
				proposed = append(proposed, b.do(7, 0)...)
				if random.IntN(2) == 0 {
					b.do(random.IntN(7), random.IntN(b.world.Nodes()))
				}
				b.run(time.Duration(random.Int64N(int64(min(longest, 20*time.Millisecond)))))
			}
			if random.IntN(2) == 0 {
				b.world.Heal()
				for id := range b.world.Nodes() {
					b.world.Resume(id)
					b.start(id)
				}
			}
		}
		b.recoverAndCheck(proposed)
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}
