package chaos_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/realcluster"
	"github.com/goeventstore/eventstore/persistent"
)

// realTarget is the real cluster that the environment names. Tests can only kill and start its nodes.
type realTarget struct {
	*realcluster.Cluster
	t *testing.T
}

// recoveryTimeout is the longest time in which a real cluster must be whole again and deliver all events.
const recoveryTimeout = 2 * time.Minute

// waitUntil waits until holds returns nil.
func (s realTarget) waitUntil(holds func(ctx context.Context) error) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), recoveryTimeout)
	defer cancel()
	for {
		err := holds(ctx)
		if err == nil {
			return
		}
		select {
		case <-ctx.Done():
			s.t.Errorf("the cluster has not recovered within %v: %v", recoveryTimeout, err)
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func (s realTarget) Nodes() int { return s.Size() }

func (s realTarget) Ready() { s.waitUntil(s.Whole) }

func (s realTarget) Leader() (id int) {
	s.waitUntil(func(ctx context.Context) error {
		members, err := s.Members(ctx, 0)
		if err != nil {
			return err
		}
		node, err := s.Number(members[0])
		id = node - 1
		return err
	})
	return id
}

func (s realTarget) inject(_ string, id int) {
	if err := s.Kill(id + 1); err != nil {
		s.t.Error(err)
	}
}

func (s realTarget) heal() {
	for id := range s.Size() {
		if err := s.Start(id + 1); err != nil {
			s.t.Error(err)
		}
	}
}

func (s realTarget) Client(tb testing.TB, opts ...eventstore.Option) *eventstore.Client {
	tb.Helper()
	c, err := eventstore.Connect(tb.Context(), s.Target(), opts...)
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, c.Close()) })
	return c
}

func (s realTarget) clientOfNode(ctx context.Context, id int) (*eventstore.Client, error) {
	all, err := s.Members(ctx, s.Size()-1)
	if err != nil {
		return nil, err
	}
	for _, m := range all {
		if node, err := s.Number(m); err == nil && node == id+1 {
			return eventstore.Connect(ctx, "tcp://admin:changeit@"+m.TCP, eventstore.WithMaxAttempts(1))
		}
	}
	return nil, fmt.Errorf("the cluster has no node %d", id+1)
}

// loadTime is the shortest time for which the clients keep a real cluster busy.
const loadTime = 50 * time.Second

// adaptToRealCluster changes the plan for a real cluster. The run takes about a minute, the faults kill nodes, and
// the streams have names that no other run uses.
func (p *clusterPlan) adaptToRealCluster() {
	kinds := []string{leaderKilled, quorumKilled, followerKilled, leaderKilled}
	p.nodeFaults = p.nodeFaults[:len(kinds)]
	for i, kind := range kinds {
		p.nodeFaults[i].kind = kind
		p.nodeFaults[i].lasts = min(p.nodeFaults[i].lasts, 5*time.Second)
	}
	run := "-" + uuid.NewString()[:8]
	for i := range p.streams {
		p.streams[i] += run
	}
	longest := time.Duration(0)
	for _, script := range p.scripts {
		lasts := time.Duration(0)
		for i := range script {
			script[i].stream += run
			lasts += script[i].pause
		}
		longest = max(longest, lasts)
	}
	for _, script := range p.scripts {
		for i := range script { // so that the faults happen while the clients work
			script[i].pause = time.Duration(float64(script[i].pause) * float64(loadTime) / float64(longest))
		}
	}
}

// This test runs the plans of TestAClusterUnderFire in real time on the cluster that the environment names. It kills
// its nodes and starts them again. Before that, a writer with many pending appends loses the leader ten times.
func TestARealClusterUnderFire(t *testing.T) {
	named := realcluster.Named(t)
	switch {
	case named == nil:
		t.Skipf("NOT TESTED: %s does not name a real cluster", realcluster.Nodes)
	case !realcluster.Controlled():
		t.Skipf("NOT TESTED: the test kills nodes, and %s does not name a program for that", realcluster.Control)
	}
	require.Equal(t, 3, named.Size(), "nodes")
	for seed := range faultnet.Seeds(t, 1) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			s := realTarget{named, t}
			t.Cleanup(s.heal)
			s.Ready()
			h := newClusterHistory()
			h.lost = new(lost)
			writeUnderFire(t, s, s.Client(t), h, 10)
			p := newClusterPlan(seed)
			p.adaptToRealCluster()
			var faultLog strings.Builder
			begun := time.Now()
			p.play(t, h, s, realClient, &faultLog, func() {
				s.waitUntil(func(context.Context) error {
					h.mu.Lock()
					defer h.mu.Unlock()
					h.findLostAppends()
					if problems := h.checkAllDeliveries(); len(problems) > 0 {
						return fmt.Errorf("%s", strings.Join(problems, "\n"))
					}
					return nil
				})
			})
			for _, stream := range p.streams {
				require.NoError(t, persistent.Delete(t.Context(), s.Client(t), stream, "g"))
			}
			if wrong := h.findProblems(); wrong != "" {
				t.Errorf("%s\nevents that may have been rolled back: %v", wrong, h.lost.labels)
			}
			t.Logf("plan of seed %d, run in %v:\n%v\nfaults:\n%s\n%v", seed, time.Since(begun), p, faultLog.String(), h.count())
		})
	}
}

// A real cluster does not report which events it has rolled back. The checker must accept only the losses that are
// possible without a majority.
func TestWhatMayBeLostOfARealCluster(t *testing.T) {
	const stream = "s"
	there := []string{"a", "b"}
	tests := map[string]struct {
		lost    string // an append with this label whose event is missing after the run
		call    int64
		reply   outcome
		seen    delivered
		accepts bool
	}{
		"nothing lost":                                 {accepts: true},
		"stored without a majority":                    {lost: "x", call: 12, reply: outcome{first: 2, last: 2}, accepts: true},
		"stored with a majority":                       {lost: "x", call: 2, reply: outcome{first: 2, last: 2}},
		"stored after the majority had returned":       {lost: "x", call: 31, reply: outcome{first: 2, last: 2}},
		"unknown result":                               {lost: "x", call: 2, reply: outcome{unknown: true}, accepts: true},
		"unknown result, delivered without a majority": {lost: "x", call: 2, reply: outcome{unknown: true}, seen: delivered{2, "x", 15}, accepts: true},
		"unknown result, delivered with a majority":    {lost: "x", call: 2, reply: outcome{unknown: true}, seen: delivered{2, "x", 7}},
		"stored and delivered without a majority":      {lost: "x", call: 12, reply: outcome{first: 2, last: 2}, seen: delivered{2, "x", 15}, accepts: true},
		"delivered with another number":                {lost: "x", call: 12, reply: outcome{first: 1, last: 1}, seen: delivered{2, "x", 15}},
		"event that no client has appended":            {seen: delivered{2, "y", 15}},
		"event of a refused append":                    {lost: "x", call: 12, reply: outcome{refused: true}, seen: delivered{2, "x", 15}},
		"stored event, delivered with another number":  {seen: delivered{2, "a", 15}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			h := newClusterHistory()
			h.lost = &lost{minorities: [][2]int64{{10, 20}}}
			h.final[stream] = there
			h.handled[stream] = map[string]bool{"a": true, "b": true}
			add := func(label string, call int64, out outcome) {
				h.clock = call
				h.add(0, call, operation{stream: stream, do: doAppend, expected: eventstore.Any, labels: []string{label}}, out)
			}
			add("a", 0, outcome{first: 0, last: 0})
			add("b", 1, outcome{first: 1, last: 1})
			if tt.lost != "" {
				add(tt.lost, tt.call, tt.reply)
			}
			came := []delivered{{0, "a", 3}, {1, "b", 4}}
			if tt.seen.label != "" {
				came = append(came, tt.seen)
			}
			h.followed[stream], h.listened[stream] = came, came
			h.clock = 100
			h.findLostAppends()
			wrong := h.findProblems()
			require.Equal(t, tt.accepts, wrong == "", "problems that the checker reports: %q", wrong)
		})
	}
}
