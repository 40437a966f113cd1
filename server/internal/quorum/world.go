package quorum

import (
	"cmp"
	"container/heap"
	"math/rand/v2"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// Host runs the servers of the nodes. World calls its methods, which must not block and must not call World.
type Host interface {
	// Changed signals that a node's Status has changed, so its server should read it again.
	Changed(node int)
	// Restart signals that a node is down and must be restarted, because its server has stored entries that were
	// removed from the log.
	Restart(node int)
}

// World simulates a cluster. It is not safe for concurrent use. After any call that changes its state, Next returns the
// time at which to call Advance.
type World struct {
	host                 Host
	now                  time.Time
	random               *rand.Rand
	size                 int // the number of voting nodes
	nodes                []*node
	onlyCommitted        bool // if true, a leader that loses its role keeps uncommitted entries hidden from clients
	keepOldLeader        bool // if true, a follower cut off from the majority remembers its leader and waits for it
	events               eventHeap
	order                uint64
	publishedUncommitted []*Entry // the uncommitted entries that former leaders have let clients read
	promoted             *node    // the node that wins elections against nodes with the same log, or nil
	// latency returns how long a message between two nodes takes. It is linkDelay unless a test changes it.
	latency func(from, to int) time.Duration
}

// Entry is an immutable element of the replicated log. It holds one commit of the leader's server or starts an epoch.
type Entry struct {
	Leader      Epoch // the epoch in which the entry was written
	StartsEpoch bool  // true if the entry marks the start of that epoch
	Commit      int64 // the position of the entry's last commit
	End         int64 // the position after the entry
	Records     []store.Record
}

// Stored returns the records that a server stores for the entry.
func (e *Entry) Stored() []store.Record {
	if e.StartsEpoch {
		return []store.Record{{Kind: store.EmptyCommit, Commit: e.Commit, Prepare: e.Commit}}
	}
	return e.Records
}

// Epoch is the time between two elections.
type Epoch struct {
	Ballot   int // the unique number of the election that started the epoch
	Number   int // the number of earlier epochs in the log
	Position int64
	ID       uuid.UUID
}

// NoEpoch is the epoch of a node with an empty log.
var NoEpoch = Epoch{Ballot: -1, Number: -1, Position: -1}

// EpochSize is the size of the record that begins an epoch.
const EpochSize = 168

// These timings come from recordings of a real cluster.
const (
	linkDelay = time.Millisecond
	// These timeouts say how long it takes to declare a paused replica or a paused leader dead. A paused node keeps its
	// connections open, so its peers cannot notice sooner.
	replicaTimeout = 1200 * time.Millisecond
	leaderTimeout  = 10 * time.Second

	gossipInterval        = time.Second
	initialGossipInterval = 100 * time.Millisecond // the shorter gossip interval right after a node starts
	initialGossipRounds   = 20

	promiseWait         = 5 * time.Millisecond // how long an election waits for more replies after a majority
	electionTimeout     = time.Second
	resubscribeInterval = 100 * time.Millisecond
	quorumGrace         = 2800 * time.Millisecond
)

// delayRange is the range from which a random delay is drawn.
type delayRange struct{ shortest, longest time.Duration }

// These are the ranges of the simulation's random delays.
var (
	detectionDelay = delayRange{21 * time.Millisecond, 268 * time.Millisecond} // time to notice that a peer is down
	electionDelay  = delayRange{20 * time.Millisecond, 1200 * time.Millisecond}
	takeoverDelay  = delayRange{10 * time.Millisecond, 100 * time.Millisecond}
	subscribeDelay = delayRange{10 * time.Millisecond, 60 * time.Millisecond}
	catchUpDelay   = delayRange{10 * time.Millisecond, 40 * time.Millisecond}

	// A node in the Unknown state, such as a new node, waits this long before it starts an election.
	joinDelay   = delayRange{300 * time.Millisecond, 900 * time.Millisecond} // the wait if the node knows of no leader
	rejoinDelay = delayRange{2 * time.Second, 3 * time.Second}               // the wait if it has heard of a leader
)

// New returns a cluster whose nodes are all down. The seed determines all random delays and IDs.
func New(size int, seed uint64, now time.Time, host Host) *World {
	w := &World{host: host, now: now, random: rand.New(rand.NewPCG(seed, seed)), size: size}
	w.latency = func(int, int) time.Duration { return linkDelay }
	for range size {
		w.Add(false)
	}
	return w
}

// PublishOnlyCommitted stops leaders from publishing their uncommitted entries when they step down, as in EventStoreDB
// 20.6 and later. By default they publish them; see Status.Exposed.
func (w *World) PublishOnlyCommitted() { w.onlyCommitted = true }

// KeepOldLeader makes a follower or clone that has lost its leader and the majority wait for that leader as a
// PreReplica, as in EventStoreDB. By default it becomes Unknown. A read-only replica forgets its leader either way, as
// it does in EventStoreDB.
func (w *World) KeepOldLeader() { w.keepOldLeader = true }

// Add adds a node, which is down, and returns its ID. A node added after New is a non-voting clone or read-only
// replica.
func (w *World) Add(readOnly bool) int {
	n := &node{
		world: w, id: len(w.nodes), votes: len(w.nodes) < w.size, readOnly: readOnly,
		promised: -1, decided: -1, coordinating: -1, leader: nobody, partition: 0,
	}
	w.nodes = append(w.nodes, n)

	for _, other := range w.nodes {
		for len(other.view) < len(w.nodes) {
			other.view = append(other.view, placeholder(len(other.view), w.now))
		}
	}
	return n.id
}

// event is a callback that is scheduled for a point in simulated time.
type event struct {
	at    time.Time
	order uint64
	do    func()
}

type eventHeap []event

func (h eventHeap) Len() int { return len(h) }
func (h eventHeap) Less(i, k int) bool {
	return cmp.Or(h[i].at.Compare(h[k].at), cmp.Compare(h[i].order, h[k].order)) < 0
}
func (h eventHeap) Swap(i, k int) { h[i], h[k] = h[k], h[i] }
func (h *eventHeap) Push(x any)   { *h = append(*h, x.(event)) }
func (h *eventHeap) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last] = event{}
	*h = (*h)[:last]
	return e
}

// Next returns the time of the next event, and false if there is none.
func (w *World) Next() (time.Time, bool) {
	if len(w.events) == 0 {
		return time.Time{}, false
	}
	return w.events[0].at, true
}

// Advance moves the simulated clock forward to now and runs all events that are due by then.
func (w *World) Advance(now time.Time) {
	for len(w.events) > 0 && !w.events[0].at.After(now) {
		e := heap.Pop(&w.events).(event)
		if e.at.After(w.now) {
			w.now = e.at
		}
		e.do()
	}

	if now.After(w.now) {
		w.now = now
	}
}

func (w *World) schedule(after time.Duration, do func()) {
	w.order++
	heap.Push(&w.events, event{w.now.Add(after), w.order, do})
}

// randomTime returns a uniformly distributed duration from the range s.
func (w *World) randomTime(s delayRange) time.Duration {
	return s.shortest + time.Duration(w.random.Int64N(int64(s.longest-s.shortest)+1))
}

// mostlyShortTime returns a random duration from the range s, skewed so that half the results are in its lowest eighth.
func (w *World) mostlyShortTime(s delayRange) time.Duration {
	f := w.random.Float64()
	return s.shortest + time.Duration(f*f*f*float64(s.longest-s.shortest))
}

// connected reports whether two nodes are in the same network partition.
func (w *World) connected(a, b *node) bool { return a.partition == b.partition }

// send simulates a message between two nodes by calling do after the network latency. The message is lost if the nodes
// are partitioned, or if the receiver is down or has restarted. A paused receiver gets it after resuming.
func (w *World) send(from, to *node, do func()) {
	if !w.connected(from, to) {
		return
	}

	starts := to.starts
	w.schedule(w.latency(from.id, to.id), func() {
		if !w.connected(from, to) || !to.up || to.starts != starts {
			return
		}
		if to.paused {
			if !from.view[to.id].Alive { // the sender considers the receiver dead and has closed the connection
				return
			}
			to.postponed = append(to.postponed, postponedCall{from, do})
			return
		}
		do()
	})
}

// Send simulates a message between two nodes, and calls do if and when it arrives. do must not call World.
func (w *World) Send(from, to int, do func()) {
	if n := w.nodes[from]; n.up && !n.paused {
		w.send(n, w.nodes[to], do)
	}
}

// after calls do after a delay, unless the node has stopped or restarted by then. If the node is paused, the call is
// postponed until it resumes.
func (n *node) after(after time.Duration, do func()) {
	starts := n.starts
	n.world.schedule(after, func() {
		switch {
		case !n.up || n.starts != starts:
		case n.paused:
			n.postponed = append(n.postponed, postponedCall{n, do})
		default:
			do()
		}
	})
}

// postponedCall is a message or timer callback that is postponed until a paused node resumes.
type postponedCall struct {
	from *node
	do   func()
}
