package chaos_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// nodeFault is a fault of one or more nodes of a cluster.
type nodeFault struct {
	kind  string
	after time.Duration // the time since the end of the previous fault
	lasts time.Duration
	other int // selects one of the two followers
}

// The kinds of node faults.
const (
	leaderKilled   = "the leader is killed"
	leaderPaused   = "the leader is paused"
	leaderCutOff   = "the leader is cut off"
	leaderLost     = "the leader is cut off, and killed before it gives up"
	followerKilled = "a follower is killed"
	followerCutOff = "a follower is cut off"
	quorumKilled   = "both followers are killed"

	// Only newerClusterPlan has these.
	followerElected = "a follower is elected"
	allKilled       = "all nodes are killed"
)

// leaderGivesUp is a little less than the time after which a leader without a majority gives up the lead. Until then
// it must not confirm an append that only it has stored.
const leaderGivesUp = 2700 * time.Millisecond

// clusterPlan is everything that depends on the seed: the operations of the clients, and the faults of the nodes
// during that time.
type clusterPlan struct {
	*plan
	dialect    *server.Dialect // nil for the default
	nodeFaults []nodeFault
	runs       []time.Duration // how long each run of a listener lasts
}

func newClusterPlan(seed uint64) *clusterPlan {
	p := &clusterPlan{plan: newPlan(seed)}
	r := rand.New(rand.NewPCG(seed, 1))
	for _, script := range p.scripts {
		for i := range script {
			script[i].pause *= 12 // so that several faults happen meanwhile
		}
	}
	for range 20 {
		kinds := []string{leaderKilled, leaderKilled, leaderPaused, leaderCutOff, leaderCutOff, leaderLost, followerKilled, followerCutOff, quorumKilled}
		p.nodeFaults = append(p.nodeFaults, nodeFault{
			kind: kinds[r.IntN(len(kinds))], after: time.Second + upTo(r, 5*time.Second), lasts: time.Second/2 + upTo(r, 7*time.Second), other: r.IntN(2),
		})
		if last := &p.nodeFaults[len(p.nodeFaults)-1]; last.kind == leaderPaused && r.IntN(2) == 0 {
			last.lasts += 8 * time.Second // long enough for all clients to give up
		} else if last.kind == leaderLost {
			last.lasts = time.Second/2 + upTo(r, leaderGivesUp-time.Second/2)
		}
	}
	p.clients[0] = append(p.clients[0], eventstore.WithPreference(cluster.Follower), eventstore.WithRequireLeader(false))
	p.config[0] += ", connected to a follower, which forwards its requests"
	for range 4 {
		p.runs = append(p.runs, 5*time.Second+upTo(r, 20*time.Second))
	}
	return p
}

// newerClusterPlan is a plan for the dialect 23.10, in which nothing may be rolled back.
func newerClusterPlan(seed uint64) *clusterPlan {
	p, dialect := newClusterPlan(seed), server.Dialect2310()
	dialect.TLS = false
	if !overgrpc.Embedded() { // which chooses 23.10 or 26.1 itself
		p.dialect = &dialect
	}
	r := rand.New(rand.NewPCG(seed, 2))
	for i := range p.nodeFaults {
		if f := &p.nodeFaults[i]; f.kind == followerKilled || f.kind == leaderKilled && r.IntN(2) == 0 {
			f.kind = []string{followerElected, followerElected, allKilled}[r.IntN(3)]
		}
	}
	return p
}

// secureClusterPlan is newerClusterPlan with TLS, over which clients ask gossip less often.
func secureClusterPlan(seed uint64) *clusterPlan {
	p, dialect := newerClusterPlan(seed), server.Dialect2310()
	p.dialect = &dialect
	return p
}

func (p *clusterPlan) String() string {
	var b strings.Builder
	for i, c := range p.config {
		fmt.Fprintf(&b, "client %d: %s\n", i, c)
	}
	for _, nodeFault := range p.nodeFaults {
		fmt.Fprintf(&b, "%v after the previous fault: %s (follower %d) for %v\n", nodeFault.after, nodeFault.kind, nodeFault.other, nodeFault.lasts)
	}
	return b.String()
}

// Nodes of a cluster are killed, paused and cut off every few seconds while several clients append, read and
// subscribe, and listeners and groups run. The result of each append must agree with the events that the cluster has
// after the run.
//
// Every fourth seed also runs in a dialect that loses nothing, and every second one in that dialect with TLS.
func TestAClusterUnderFire(t *testing.T) {
	var all clusterCount
	run := func(name string, seed uint64, p *clusterPlan) {
		t.Run(name, func(t *testing.T) {
			h, trace := p.run(t, realClient)
			all.add(h.count())
			if wrong := h.findProblems(); wrong != "" {
				failRun(t, seed, wrong, p, fmt.Sprintf("%s\nevents that were rolled back: %v", trace, h.rolledBack))
			}
		})
	}
	seeds := 0
	for seed := range faultnet.Seeds(t, testenv.ByLane(1, 20)) {
		run(strconv.FormatUint(seed, 10), seed, newClusterPlan(seed))
		if seeds%4 == 0 {
			run(strconv.FormatUint(seed, 10)+",newer", seed, newerClusterPlan(seed))
		}
		if seeds%2 == 0 {
			run(strconv.FormatUint(seed, 10)+",TLS", seed, secureClusterPlan(seed))
		}
		seeds++
	}
	t.Log(all)
}

// clusterAssumingClient takes an append with an unknown result for a success.
type clusterAssumingClient struct{ idRecorder }

// Append implements client.
func (c clusterAssumingClient) Append(ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData, opts ...eventstore.CallOption) (eventstore.WriteResult, error) {
	r, err := c.idRecorder.Append(ctx, stream, expected, events, opts...)
	if eventstore.MaybeApplied(err) && expected >= eventstore.NoStream {
		first := expected + 1
		return eventstore.WriteResult{First: first, Last: expected + eventstore.ExpectedVersion(len(events))}, nil
	}
	return r, err
}

// clusterNewIDClient repeats an append with an unknown result with new event ids.
type clusterNewIDClient struct{ idRecorder }

// Append implements client.
func (c clusterNewIDClient) Append(ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData, opts ...eventstore.CallOption) (eventstore.WriteResult, error) {
	short, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	r, err := c.idRecorder.Append(short, stream, expected, events, opts...)
	if eventstore.MaybeApplied(err) {
		again := slices.Clone(events)
		for i := range again {
			again[i].ID = uuid.New()
		}
		return c.idRecorder.Append(ctx, stream, eventstore.Any, again, opts...)
	}
	return r, err
}

// The checker must find the mistakes of clients that are broken on purpose. A client that takes unknown results for
// successes must also be found if all faults cut off the leader for less than leaderGivesUp. In that time a leader
// confirms nothing that can be lost.
func TestClusterCheckerFindsBrokenClients(t *testing.T) {
	testenv.FullLaneOnly(t)
	optimist := func(c *eventstore.Client, h *clusterHistory) client { return clusterAssumingClient{idRecorder{c, h}} }
	repeater := func(c *eventstore.Client, h *clusterHistory) client { return clusterNewIDClient{idRecorder{c, h}} }
	for name, broken := range map[string]struct {
		client    clusterClient
		nodeFault string // the only kind of fault, or "" for all kinds
	}{
		"takes unknown results for successes":                    {optimist, ""},
		"takes unknown results for successes, only leaders fail": {optimist, leaderLost},
		"repeats appends with new ids":                           {repeater, ""},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(50) {
				p := newClusterPlan(seed)
				for i := range p.nodeFaults {
					if broken.nodeFault != "" {
						p.nodeFaults[i].kind, p.nodeFaults[i].lasts = broken.nodeFault, min(p.nodeFaults[i].lasts, leaderGivesUp)
					}
				}
				if h, _ := p.run(t, broken.client); h.findProblems() != "" {
					return
				}
			}
			t.Error("the checker has found no mistake with 50 seeds")
		})
	}
}

// The checker must find each mistake that is put into a correct history.
func TestClusterCheckerFindsMistakes(t *testing.T) {
	testenv.FullLaneOnly(t) // it repeats the run of TestAClusterUnderFire
	sound, _ := newClusterPlan(1).run(t, realClient)
	require.Empty(t, sound.findProblems())
	stream := sound.streams()[0]
	require.Greater(t, len(sound.final[stream]), 3)
	for name, c := range map[string]struct {
		alter func(h *clusterHistory)
		want  string
	}{
		"no change": {func(*clusterHistory) {}, ""},
		"subscription misses an event": {
			func(h *clusterHistory) { h.followed[stream] = slices.Delete(h.followed[stream], 1, 2) }, "subscription to",
		},
		"subscription misses the last event": {
			func(h *clusterHistory) { h.followed[stream] = h.followed[stream][:len(h.followed[stream])-1] }, "was not delivered",
		},
		"subscription delivers an event twice": {
			func(h *clusterHistory) {
				h.followed[stream] = slices.Insert(h.followed[stream], 1, h.followed[stream][0])
			}, "subscription to",
		},
		"subscription delivers another event": {
			func(h *clusterHistory) { h.followed[stream][1].label = "x" }, "subscription to",
		},
		"listener skips an event": {
			func(h *clusterHistory) {
				h.listened[stream] = slices.DeleteFunc(h.listened[stream], func(e delivered) bool { return e.number == 1 })
			}, "listener of",
		},
		"listener finds its checkpoint past an end that the stream never had": {
			func(h *clusterHistory) {
				h.beyond[stream] = append(h.beyond[stream], delivered{number: int64(len(h.final[stream])) + 7, tick: h.clock})
			}, "was past the end at event",
		},
		"group misses an event": {
			func(h *clusterHistory) { delete(h.handled[stream], h.final[stream][2]) }, "was not delivered",
		},
		"confirmed append is missing": {
			func(h *clusterHistory) {
				op := h.ops[h.indexOf(func(o operation, out outcome) bool {
					return o.do == doAppend && o.stream == stream && !out.refused && !out.unknown && len(o.labels) > 0 && !h.gone[o.labels[0]]
				})]
				lost := op.Input.(operation).labels[0]
				h.final[stream] = slices.DeleteFunc(h.final[stream], func(label string) bool { return label == lost })
			}, "linearizable",
		},
		"event is stored twice": {
			func(h *clusterHistory) { h.final[stream] = append(h.final[stream], h.final[stream][0]) }, "linearizable",
		},
		"refused append is stored": {
			func(h *clusterHistory) {
				h.ops[h.indexOf(func(o operation, _ outcome) bool {
					return o.do == doAppend && len(o.labels) > 0 && slices.Contains(h.final[o.stream], o.labels[0])
				})].Output = outcome{refused: true}
			}, "was refused, but the stream has",
		},
		"read returns an event that was never stored": {
			func(h *clusterHistory) {
				h.ops[h.indexOf(func(o operation, out outcome) bool { return o.do == doReadStream && len(out.read) > 0 })].Output = outcome{read: []string{"x"}}
			}, "the stream never had",
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := sound.clone()
			c.alter(h)
			if c.want == "" {
				require.Empty(t, h.findProblems())
				return
			}
			require.Contains(t, h.findProblems(), c.want)
		})
	}
}

// indexOf returns the index of the first operation for which is returns true.
func (h *clusterHistory) indexOf(is func(o operation, out outcome) bool) int {
	return slices.IndexFunc(h.ops, func(op porcupine.Operation) bool { return is(op.Input.(operation), op.Output.(outcome)) })
}

// clone copies the parts of the history that a test changes.
func (h *clusterHistory) clone() *clusterHistory {
	c := newClusterHistory()
	c.ops, c.clock, c.problems = slices.Clone(h.ops), h.clock, h.problems
	c.rolledBack, c.gone = h.rolledBack, h.gone
	for stream := range h.handled {
		c.final[stream], c.handled[stream] = slices.Clone(h.final[stream]), maps.Clone(h.handled[stream])
		c.followed[stream], c.listened[stream] = slices.Clone(h.followed[stream]), slices.Clone(h.listened[stream])
		c.beyond[stream], c.ended[stream] = slices.Clone(h.beyond[stream]), slices.Clone(h.ended[stream])
	}
	return c
}
