package quorum

import (
	"container/heap"
	"math/rand/v2"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// Host runs the servers of the nodes. World calls its methods, which must not block and must not call World.
type Host interface {
	// Changed says that the server of a node should read its Status.
	Changed(node int)
	// Restart says that a node is down and has to be started again, because its server has entries that were removed
	// from the log.
	Restart(node int)
}

// World is the simulation of a cluster. Its methods must not be called at the same time. After each call that changes
// something, Next returns when to call Advance.
type World struct {
	host           Host
	now            time.Time
	random         *rand.Rand
	size           int // the number of voting nodes
	nodes          []*node
	onlyCommitted  bool // see PublishOnlyCommitted
	keepOldLeader  bool // see KeepOldLeader
	events         eventHeap
	order          uint64
	publishedAlone []*Entry // entries that were published without a majority
	promoted       *node    // wins elections against nodes with the same log; see Promote
	// latency returns how long a message between two nodes takes. It is linkDelay unless a test changes it.
	latency func(from, to int) time.Duration
}

// Entry is what the leader's writer stored at once, or the beginning of an epoch. It never changes.
type Entry struct {
	Leader  Epoch // the epoch in which it was written
	Begins  bool  // it begins this epoch
	Commit  int64 // the position of its last commit
	End     int64 // the position after it
	Records []store.Record
}

// Stored returns the records that a server stores for the entry.
func (e *Entry) Stored() []store.Record {
	if e.Begins {
		return []store.Record{{Kind: store.Void, Commit: e.Commit, Prepare: e.Commit}}
	}
	return e.Records
}

// Epoch is the time between two elections.
type Epoch struct {
	Ballot   int // of its election; no two elections have the same
	Number   int // how many epochs the log had before
	Position int64
	ID       uuid.UUID
}

// NoEpoch is the epoch of a node with an empty log.
var NoEpoch = Epoch{Ballot: -1, Number: -1, Position: -1}

// EpochSize is the size of the record that begins an epoch.
const EpochSize = 168

// The times of a real cluster, from recordings.
const (
	linkDelay = time.Millisecond
	// The connections of a paused node stay open. Other nodes wait this long before they take it for dead. A leader
	// waits less for a replica.
	replicaPatience = 1200 * time.Millisecond
	leaderPatience  = 10 * time.Second

	gossipInterval   = time.Second
	gossipAtFirst    = 100 * time.Millisecond // the interval of the first rounds
	gossipFirstTimes = 20

	answersTime      = 5 * time.Millisecond // how long a coordinator waits for more promises than those of a majority
	electionPatience = time.Second
	subscribeAgain   = 100 * time.Millisecond
	quorumGrace      = 2800 * time.Millisecond
)

// span is a range for a random time.
type span struct{ least, most time.Duration }

// Random times.
var (
	deadSeen     = span{21 * time.Millisecond, 268 * time.Millisecond} // until other nodes notice that a node is gone
	electing     = span{20 * time.Millisecond, 1200 * time.Millisecond}
	joining      = span{300 * time.Millisecond, 900 * time.Millisecond} // for a new node that sees no leader, until it starts an election
	rejoining    = span{2 * time.Second, 3 * time.Second}               // the same for one that sees a leader
	beingElected = span{10 * time.Millisecond, 100 * time.Millisecond}
	subscribing  = span{10 * time.Millisecond, 60 * time.Millisecond}
	catchingUp   = span{10 * time.Millisecond, 40 * time.Millisecond}
)

// New returns a cluster whose nodes are all down. The seed decides all random times and ids.
func New(size int, seed uint64, now time.Time, host Host) *World {
	w := &World{host: host, now: now, random: rand.New(rand.NewPCG(seed, seed)), size: size}
	w.latency = func(int, int) time.Duration { return linkDelay }
	for range size {
		w.Add(false)
	}
	return w
}

// PublishOnlyCommitted makes leaders keep their uncommitted entries to themselves when they step down, as real servers do
// from 20.6 on. By default they publish them, see Status.Exposed.
func (w *World) PublishOnlyCommitted() { w.onlyCommitted = true }

// KeepOldLeader makes a follower or clone that has lost its leader and the majority wait for that leader as a PreReplica,
// as real servers do. By default it becomes Unknown. A read-only replica forgets its leader on real servers too.
func (w *World) KeepOldLeader() { w.keepOldLeader = true }

// Add adds a node, which is down, and returns its number. It does not vote: it is a clone or a read-only replica.
func (w *World) Add(readOnly bool) int {
	n := &node{
		world: w, id: len(w.nodes), votes: len(w.nodes) < w.size, readOnly: readOnly,
		promised: -1, done: -1, round: -1, leader: nobody, group: 0,
	}
	w.nodes = append(w.nodes, n)
	for _, other := range w.nodes {
		for len(other.view) < len(w.nodes) {
			other.view = append(other.view, placeholder(len(other.view), w.now))
		}
	}
	return n.id
}

// event is something that happens at a certain time.
type event struct {
	at    time.Time
	order uint64
	do    func()
}

type eventHeap []event

func (h eventHeap) Len() int { return len(h) }
func (h eventHeap) Less(i, k int) bool {
	if h[i].at.Equal(h[k].at) {
		return h[i].order < h[k].order
	}
	return h[i].at.Before(h[k].at)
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

// Advance sets the time and runs all events up to it.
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

func (w *World) at(after time.Duration, do func()) {
	w.order++
	heap.Push(&w.events, event{w.now.Add(after), w.order, do})
}

// randomTime returns a random time of a range.
func (w *World) randomTime(s span) time.Duration {
	return s.least + time.Duration(w.random.Int64N(int64(s.most-s.least)+1))
}

// mostlyShortTime returns a random time of a range. Half of the results are in the lowest eighth.
func (w *World) mostlyShortTime(s span) time.Duration {
	f := w.random.Float64()
	return s.least + time.Duration(f*f*f*float64(s.most-s.least))
}

// connected reports whether two nodes reach each other.
func (w *World) connected(a, b *node) bool { return a.group == b.group }

// send sends a message from one node to another.
func (w *World) send(from, to *node, do func()) {
	if !w.connected(from, to) {
		return
	}
	began := to.starts
	w.at(w.latency(from.id, to.id), func() {
		if !w.connected(from, to) || !to.up || to.starts != began {
			return
		}
		if to.paused {
			if !from.view[to.id].Alive { // it has closed the connection
				return
			}
			to.held = append(to.held, held{from, do})
			return
		}
		do()
	})
}

// Send calls do when a message from one node to another would arrive, if it does. do must not call World.
func (w *World) Send(from, to int, do func()) {
	if n := w.nodes[from]; n.up && !n.paused {
		w.send(n, w.nodes[to], do)
	}
}

// after calls do after some time, unless the node was started again meanwhile. A paused node does it when it continues.
func (n *node) after(after time.Duration, do func()) {
	began := n.starts
	n.world.at(after, func() {
		switch {
		case !n.up || n.starts != began:
		case n.paused:
			n.held = append(n.held, held{n, do})
		default:
			do()
		}
	})
}

// held is a message that waits for a paused node.
type held struct {
	from *node
	do   func()
}
