package quorum

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// slowLink makes messages from one node to another take a time.
func (b *bench) slowLink(from, to int, d time.Duration) {
	b.world.latency = func(f, t int) time.Duration {
		if f == from && t == to {
			return d
		}
		return linkDelay
	}
}

// TestADeposedLeaderCommitsNothing checks that a node with a promise for an election takes no entries from the old
// leader, which may still be alive. The old leader would count the node, but the new leader would not have the entries.
func TestADeposedLeaderCommitsNothing(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		b := newBench(t, 3, seed)
		b.run(3 * time.Second)
		old := b.leader()
		by, third := (old+1)%3, (old+2)%3
		b.slowLink(old, by, 50*time.Millisecond) // its own promise arrives after the election
		b.world.nodes[by].coordinate()
		b.run(linkDelay)
		require.Equal(t, b.world.nodes[by].coordinating, b.world.nodes[third].promised)
		lost := b.propose(old)
		b.run(30 * time.Millisecond)
		require.NotEqual(t, old, b.world.nodes[third].leader)
		b.run(10 * time.Second)
		require.Empty(t, b.steady(), "seed %d", seed)
		require.NotContains(t, b.history, lost)
	}
}

// TestALeaderThatPromisesStays checks that a leader goes on after a promise for an election. It will be elected again,
// because among the nodes with the newest log it is the one that leads.
func TestALeaderThatPromisesStays(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		b := newBench(t, 3, seed)
		b.run(3 * time.Second)
		old := b.leader()
		by, third := (old+1)%3, (old+2)%3
		b.world.Prefer(by, 1)
		b.slowLink(by, third, 50*time.Millisecond) // it is not asked, and takes entries from the leader
		b.world.nodes[by].coordinate()
		b.run(linkDelay)
		require.Equal(t, b.world.nodes[by].coordinating, b.world.nodes[old].promised)
		e := b.propose(old)
		b.run(2 * linkDelay)
		require.Same(t, e, b.history[len(b.history)-1])
		b.run(5 * time.Second)
		require.Equal(t, old, b.leader(), "seed %d", seed)
		require.Empty(t, b.steady())
	}
}

// TestAnElectedNodeThatPromisesAgainDoesNotLead checks an elected node that makes a promise for the next election
// before it begins to lead. It must not begin, because that election does not know what it would write.
func TestAnElectedNodeThatPromisesAgainDoesNotLead(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		b := newBench(t, 3, seed)
		b.run(3 * time.Second)
		old := b.leader()
		next, third := (old+1)%3, (old+2)%3
		b.world.Kill(old)
		b.world.nodes[next].leaderGone = true
		b.world.Prefer(next, 1)
		b.world.nodes[next].coordinate()
		b.run(2*linkDelay + promiseWait)
		require.Equal(t, PreMaster, b.world.Status(next).State)
		b.world.Prefer(third, 2)
		b.world.nodes[third].coordinate()
		b.run(linkDelay)
		b.slowLink(third, next, 2*takeoverDelay.longest) // it does not know the result yet
		b.until(func() bool { return b.world.nodes[third].leads })
		b.run(8 * takeoverDelay.longest)
		require.Equal(t, third, b.leader(), "seed %d", seed)
		for ballot, leader := range b.leaders {
			require.NotEqual(t, next, leader, "it leads by ballot %d", ballot)
		}
	}
}

// TestEntriesOfAnEarlierEpochAreNotCommittedAlone: an entry of an earlier epoch may be in most logs, and another one
// that was elected later be in the newest one all the same. So it counts only with one of the leader's own behind it.
//
//	node 0   1 x      -> leads 3: x counts no more than 1 has heard of epoch 3
//	node 1   1 x
//	node 2   1        -> 1 x 3
//	node 3   1 2      -> leads 4 with 1 and 4: x is gone
//	node 4   1
func TestEntriesOfAnEarlierEpochAreNotCommittedAlone(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		b := newBench(t, 5, seed)
		b.world.Prefer(0, 1)
		for {
			b.run(3 * time.Second)
			if b.leader() == 0 {
				break
			}
			b.world.Kill(b.leader())
			b.run(3 * time.Second)
			for id := range 5 {
				b.start(id)
			}
		}
		b.run(5 * time.Second)
		require.Empty(t, b.steady())

		b.world.Partition(0, 1)
		x := b.propose(0)
		b.run(linkDelay)
		require.Same(t, x, b.last(1))

		b.world.Prefer(3, 2)
		b.until(func() bool { return b.world.nodes[3].leads })
		b.world.Kill(3)
		require.True(t, b.last(3).StartsEpoch)

		b.world.Heal()
		b.world.Partition(0, 2, 4)
		b.world.Prefer(0, 3)
		b.until(func() bool { n := b.world.nodes[0]; return n.leads && n.epoch.Ballot > b.last(3).Leader.Ballot })
		b.world.Kill(4)
		b.until(func() bool { return b.last(2) == b.last(0) })

		b.world.Heal() // 1 is back, and 0 learns what it has
		b.world.nodes[1].leaderGone = true
		b.world.nodes[1].followLeader(0)
		b.until(func() bool { _, ok := b.world.nodes[0].replicas[1]; return ok })
		require.Same(t, x, b.last(1))
		require.NotContains(t, b.history, x)

		b.start(3)
		b.start(4)
		b.world.Partition(0, 2)
		b.until(func() bool { n := b.world.nodes[3]; return n.leads && n.epoch.Ballot > b.last(0).Leader.Ballot })
		b.run(time.Second)
		require.NotContains(t, b.history, x)
		b.recoverAndCheck(nil)
	}
}

// last returns the last entry of a node.
func (b *bench) last(id int) *Entry { log := b.world.nodes[id].log; return log[len(log)-1] }

// until moves the clock until a condition is true.
func (b *bench) until(is func() bool) {
	for end := b.now.Add(time.Minute); !is(); {
		require.True(b.tb, b.step(end), "it does not come to that")
	}
}

// TestACoordinatorIsLost checks that the nodes that made promises elect a leader without it.
func TestACoordinatorIsLost(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		b := newBench(t, 5, seed)
		b.run(3 * time.Second)
		old := b.leader()
		by := (old + 1) % 5
		b.world.Kill(old)
		b.world.nodes[by].leaderGone = true
		b.world.nodes[by].coordinate()
		b.run(linkDelay)
		b.world.Kill(by)
		b.run(5 * time.Second)
		require.NotEqual(t, nobody, b.leader(), "seed %d", seed)
	}
}

// TestAReplicaThatMissesAnElection checks a replica whose old leader is still alive. The new leader tells it
// when it learns whom the replica follows.
func TestAReplicaThatMissesAnElection(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		b := newBench(t, 5, seed)
		b.run(3 * time.Second)
		old := b.leader()
		by, deaf := (old+1)%5, (old+2)%5
		b.slowLink(old, by, 50*time.Millisecond)
		b.world.Partition(deaf)
		b.world.nodes[by].coordinate()
		b.run(2*linkDelay + promiseWait + linkDelay)
		b.world.Heal()
		require.Less(t, b.world.nodes[deaf].promised, b.world.nodes[by].decided)
		b.run(10 * time.Second)
		require.NotEqual(t, old, b.leader())
		require.Equal(t, b.leader(), b.world.Status(deaf).Leader, "seed %d", seed)
		b.recoverAndCheck(nil)
	}
}
