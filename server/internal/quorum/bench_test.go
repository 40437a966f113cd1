package quorum

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// bench is a cluster without servers: their work is done at once. After every step it checks what is always true.
type bench struct {
	tb      require.TestingT
	world   *World
	now     time.Time
	restart map[int]time.Time // when nodes start again
	history []*Entry          // all entries that were ever committed
	by      []int             // the ballot of the leader that committed them
	events  int
	random  *rand.Rand

	leaders map[int]int          // the leader of each ballot
	before  map[*Entry]*Entry    // the entry before each entry, which is the same in all logs
	was     []*remembered        // the state of each node after the last step
	slow    func() time.Duration // how long a message takes, nil for the usual time
	arrives map[[2]int]time.Time // when the last message between two nodes arrives, to keep their order
}

// remembered is the state of a node.
type remembered struct {
	committed, promised, length int
	last                        *Entry
	served                      []*Entry // the entries in the store of its server since the start
}

func (b *bench) Changed(int)      {}
func (b *bench) Restart(node int) { b.restart[node] = b.world.now.Add(time.Second) }

func newBench(tb require.TestingT, size int, seed uint64) *bench {
	b := &bench{
		random: rand.New(rand.NewPCG(seed, 2)), tb: tb, now: time.Unix(1_000_000, 0), leaders: map[int]int{}, before: map[*Entry]*Entry{}, arrives: map[[2]int]time.Time{}, restart: map[int]time.Time{},
	}
	b.world = New(size, seed, b.now, b)
	b.world.latency = b.latency
	b.check()
	for id := range size {
		b.start(id)
	}
	return b
}

func (b *bench) id() uuid.UUID {
	var id uuid.UUID
	for i := range id {
		id[i] = byte(b.random.UintN(256))
	}
	return id
}

// start starts a node. Its server has the entries that the node knows to be committed.
func (b *bench) start(id int) {
	if !b.world.Up(id) {
		n := b.world.nodes[id]
		b.was[id].served = append([]*Entry{}, n.log[:n.committed]...)
		b.world.Start(id, b.id())
	}
}

// delays makes messages take a random time up to most.
func (b *bench) delays(most time.Duration) {
	b.slow = func() time.Duration { return time.Duration(b.random.Int64N(int64(most) + 1)) }
}

func (b *bench) latency(from, to int) time.Duration {
	d := linkDelay
	if b.slow != nil {
		d = b.slow()
	}
	line := [2]int{from, to}
	if last := b.arrives[line].Sub(b.world.now); last > d {
		d = last
	}
	b.arrives[line] = b.world.now.Add(d)
	return d
}

// run moves the clock.
func (b *bench) run(d time.Duration) {
	end := b.now.Add(d)
	more := true
	for more {
		more = b.step(end)
	}
}

// step runs the next event if it is before end. Otherwise it moves the clock to end and returns false.
func (b *bench) step(end time.Time) bool {
	at, ok := b.world.Next()
	more := ok && !at.After(end)
	b.now = end
	if more {
		b.now = at
	}
	b.world.Advance(b.now)
	b.check()
	for id := range b.world.Nodes() {
		if at, ok := b.restart[id]; ok && !at.After(b.now) {
			delete(b.restart, id)
			b.start(id)
		}
	}
	return more
}

// untilBallot moves the clock until a node makes a promise, hears the result of an election, or becomes the leader, but
// not longer than most.
func (b *bench) untilBallot(most time.Duration) {
	sum := func() (sum int) {
		for _, n := range b.world.nodes {
			sum += n.promised + n.decided
			if n.leads {
				sum += n.epoch.Ballot
			}
		}
		return sum
	}
	end, before := b.now.Add(most), sum()
	more := true
	for more && sum() == before {
		more = b.step(end)
	}
}

// check checks what is always true for all nodes.
func (b *bench) check() {
	for id, n := range b.world.nodes {
		if id == len(b.was) {
			b.was = append(b.was, &remembered{promised: -1})
		}
		was := b.was[id]
		s := b.world.Status(id)
		switch {
		case n.promised < was.promised, n.promised < n.decided:
			b.wrong("node %d takes a promise back", id)
		case s.Committed < was.committed, s.Committed > len(s.Log):
			b.wrong("node %d forgets what is committed", id)
		}
		b.checkLog(n, was)
		b.checkCommitted(n)
		b.checkLeader(n)
		b.checkServed(n, &s, was)
		was.committed, was.promised = s.Committed, n.promised
	}
}

// wrong fails the test. It is called in every step, where require would be too slow.
func (b *bench) wrong(format string, args ...any) {
	require.FailNow(b.tb, fmt.Sprintf(format, args...))
}

// checkLog checks that each entry follows the same entry in all logs.
func (b *bench) checkLog(n *node, was *remembered) {
	from := was.length
	if from > len(n.log) || (from > 0 && n.log[from-1] != was.last) {
		from = 0 // entries were removed
	}
	was.length, was.last = len(n.log), nil
	if len(n.log) > 0 {
		was.last = n.log[len(n.log)-1]
	}
	for i := from; i < len(n.log); i++ {
		var front *Entry
		if i > 0 {
			front = n.log[i-1]
		}
		if known, ok := b.before[n.log[i]]; ok && known != front {
			b.wrong("entry %d of node %d is behind another one than elsewhere", i, n.id)
		}
		b.before[n.log[i]] = front
	}
}

// checkCommitted checks that the committed entries of a node were committed before.
func (b *bench) checkCommitted(n *node) {
	for i := max(0, min(n.committed, len(b.history))-1); i < n.committed; i++ { // checkLog has compared the entries before this one
		if i == len(b.history) { // only the leader knows this entry, and it is from its own epoch
			b.history = append(b.history, n.log[i])
			b.by = append(b.by, n.log[n.committed-1].Leader.Ballot)
		}
		if b.history[i] != n.log[i] {
			b.wrong("entry %d of node %d is committed, and another one was", i, n.id)
		}
	}
}

// checkLeader checks that a ballot has only one leader, and that it begins with everything that was committed before.
func (b *bench) checkLeader(n *node) {
	if !n.up || !n.leads {
		return
	}
	leader, ok := b.leaders[n.epoch.Ballot]
	if ok && leader != n.id {
		b.wrong("nodes %d and %d both lead by ballot %d", leader, n.id, n.epoch.Ballot)
	}
	b.leaders[n.epoch.Ballot] = n.id
	last := len(b.history) - 1
	for last >= 0 && b.by[last] >= n.epoch.Ballot { // it may have been paused before its epoch began
		last--
	}
	if !ok && last >= 0 && (last >= len(n.log) || n.log[last] != b.history[last]) {
		b.wrong("node %d leads without what is committed", n.id)
	}
}

// checkServed checks that entries in the store of a server stay in the log while the node runs.
func (b *bench) checkServed(n *node, s *Status, was *remembered) {
	if !n.up {
		return
	}
	if last := len(was.served) - 1; last >= 0 && (last >= len(n.log) || n.log[last] != was.served[last]) {
		b.wrong("the server of node %d has what its log has not", n.id)
	}
	if n.paused {
		return
	}
	until := s.Committed
	if s.Leads {
		until = len(s.Log)
	}
	if until > len(was.served) {
		was.served = append(was.served, s.Log[len(was.served):until]...)
	}
	n.applied = len(was.served)
}

// propose writes an event if the node believes that it leads.
func (b *bench) propose(id int) *Entry {
	s := b.world.Status(id)
	if !s.Leads || b.world.Paused(id) {
		return nil
	}
	b.world.Applied(id, len(s.Log))
	b.events++
	end := s.Log[len(s.Log)-1].End
	e := &Entry{Commit: end, End: end + 100, Records: []store.Record{{ID: b.id(), Number: int64(b.events)}}}
	b.world.Propose(id, e)
	b.check()
	return e
}

// leader returns the leader with the latest epoch.
func (b *bench) leader() int {
	leader := nobody
	for id := range b.world.Nodes() {
		if s := b.world.Status(id); b.world.Up(id) && s.Leads && (leader == nobody || s.Epoch.Ballot > b.world.Status(leader).Epoch.Ballot) {
			leader = id
		}
	}
	return leader
}

func (b *bench) steady() string {
	leader := b.leader()
	if leader == nobody {
		return "nobody leads"
	}
	for id := range b.world.Nodes() {
		for _, m := range b.world.View(id) {
			switch {
			case !m.Alive || !m.Known:
				return fmt.Sprintf("%d takes %d for dead", id, m.Node)
			case (m.State == Master) != (m.Node == leader), !b.world.IsStable(m.Node), m.State != b.world.Status(m.Node).State:
				return fmt.Sprintf("%d takes %d for a %s", id, m.Node, m.State)
			}
		}
	}
	return ""
}
