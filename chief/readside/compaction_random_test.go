package readside_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// Two processes compact while read sides fail, skip, stop, pause, restart, crash and change their shards, and the server scavenges.
// After each step, every removed event has been handled by every read side. At the end, compaction has removed all that it may.
func TestCompactionRemovesNoUnhandledEvent(t *testing.T) {
	for seed := range uint64(testenv.ByLane(2, 30)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed)
				for range 50 {
					w.act()
					time.Sleep(time.Duration(w.random.IntN(4000)) * time.Millisecond)
					w.check()
				}
				w.finish()
			})
		})
	}
}

// world has read sides, each in a process of its own, and the model of what they have handled.
type world struct {
	t          *testing.T
	random     *rand.Rand
	srv        *eventstoretest.Server
	client     *eventstore.Client
	keep       int
	shards     int
	sides      []*modelSide
	compactors [2]func()
	last       map[string]uint32 // the last revision of each entity
}

// modelSide is a read side. It must handle each event that was not removed when it was started or restarted.
type modelSide struct {
	readside.Side
	process *process // nil while it does not run
	client  *eventstore.Client

	mu        sync.Mutex
	rejecting bool
	ever      map[string]bool // the events that it has handled, such as "ann 3"
	done      map[string]bool // those that it has handled since its last restart, or that were removed before
}

func (s *modelSide) handle(_ context.Context, r *chiefpb.HandleReadSideRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	revision := r.GetMeta().GetRevisionNumber()
	name := fmt.Sprint(r.GetMeta().GetEntityId(), " ", revision)
	if s.rejecting && revision%3 == 0 {
		return errRejected
	}
	s.ever[name], s.done[name] = true, true
	return nil
}

func (s *modelSide) reject(yes bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rejecting = yes
}

func newWorld(t *testing.T, seed uint64) *world {
	t.Helper()
	w := &world{t: t, random: rand.New(rand.NewPCG(seed, 0)), srv: run(t), shards: 2, last: make(map[string]uint32)} // #nosec G404 -- not a secret
	w.client, w.keep = w.srv.Client(t), 1+w.random.IntN(3)
	for i, policy := range []readside.Policy{readside.Skip, []readside.Policy{readside.Retry, readside.Stop}[seed%2]} {
		s := &modelSide{ever: make(map[string]bool), done: make(map[string]bool), rejecting: i == 0}
		s.Side = readside.Side{ID: fmt.Sprint("side", i), Handler: s.handle, OnFailure: policy}
		w.sides = append(w.sides, s)
		w.run(s)
	}
	for i := range w.compactors {
		w.compactors[i] = compact(t, w.client, int64(w.keep))
	}
	return w
}

func (w *world) run(s *modelSide) {
	if s.process == nil {
		s.client = w.srv.Client(w.t)
		s.process = start(w.t, s.client, readside.Config{Shards: w.shards, LeaseTTL: 6 * time.Second, Sides: []readside.Side{s.Side}})
		time.Sleep(time.Second)
	}
}

func (w *world) end(s *modelSide, crash bool) {
	if s.process != nil {
		if crash {
			require.NoError(w.t, s.client.Close())
		}
		s.process.stop()
		s.process = nil
	}
}

// act stores events and does one random thing. The manager may fail, for example while a crashed process has other shards.
func (w *world) act() {
	id, n := ids(4)[w.random.IntN(4)], 1+w.random.IntN(4)
	events(w.t, w.client, n, id)
	w.last[id] += uint32(n)
	ctx, cancel := context.WithTimeout(w.t.Context(), waitTimeout)
	defer cancel()
	s, shard := w.sides[w.random.IntN(len(w.sides))], w.random.IntN(w.shards+1)-1
	switch action := w.random.IntN(20); {
	case s.process == nil && action >= 10:
		w.run(s)
	case action < 2:
		s.reject(action == 0)
	case action < 4:
		w.end(s, action == 2)
	case action < 6:
		scavenge(w.t, w.client)
	case action == 6:
		w.srv.Cut()
		time.Sleep(time.Second)
	case action == 7:
		i := w.random.IntN(len(w.compactors))
		w.compactors[i]()
		w.compactors[i] = compact(w.t, w.client, int64(w.keep))
	case action == 8:
		w.shards = 1 + w.random.IntN(3)
		for _, s := range w.sides {
			w.end(s, false)
		}
		w.run(s)
	case action == 9:
		s.reject(false)
	case action < 12:
		_ = s.process.Pause(ctx, s.ID, shard)
	case action < 16:
		_ = s.process.Resume(ctx, s.ID, readside.AllShards)
	case action == 16:
		_ = s.process.Skip(ctx, s.ID, shard)
	case action < 19:
		_, _, _ = s.process.Replay(ctx, s.ID)
	default:
		w.restart(ctx, s)
	}
}

// restart pauses the read side, so that the model knows which calls of the handler come after the restart.
func (w *world) restart(ctx context.Context, s *modelSide) {
	if s.process.Pause(ctx, s.ID, readside.AllShards) != nil {
		return
	}
	require.NoError(w.t, s.process.Restart(ctx, s.ID, readside.AllShards))
	synctest.Wait()        // for a step of compaction that has begun before
	removed := w.removed() //nolint:contextcheck // it has the context of the test
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done = removed
}

// removed returns the events that the streams do not show.
func (w *world) removed() map[string]bool {
	removed := make(map[string]bool)
	for id, last := range w.last {
		shown := kept(w.t, w.client, id)
		require.GreaterOrEqual(w.t, len(shown), min(w.keep, int(last)), id)
		for revision := range shown[0] - 1 {
			removed[fmt.Sprint(id, " ", revision+1)] = true
		}
	}
	return removed
}

func (w *world) check() {
	for name := range w.removed() {
		for _, s := range w.sides {
			s.mu.Lock()
			ever, done := s.ever[name], s.done[name]
			s.mu.Unlock()
			require.True(w.t, ever, "%s is removed, and %s has never handled it", name, s.ID)
			require.True(w.t, done, "%s is removed, and %s has not handled it since its restart", name, s.ID)
		}
	}
}

func (w *world) finish() {
	for _, s := range w.sides {
		s.reject(false)
		w.run(s)
	}
	time.Sleep(10 * time.Second) // until crashed processes are dead
	for _, s := range w.sides {
		require.NoError(w.t, s.process.Resume(w.t.Context(), s.ID, readside.AllShards))
		_, _, err := s.process.Replay(w.t.Context(), s.ID)
		require.NoError(w.t, err)
	}
	time.Sleep(2 * compactionTime)
	w.check()
	for id, last := range w.last {
		require.Len(w.t, kept(w.t, w.client, id), min(w.keep, int(last)), id)
	}
}
