package eventsrc_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/bank"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/slowleader"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// The environment variable SEEDS is the number of runs of these tests, and SEED selects one.

func TestTheBankInMemory(t *testing.T) {
	for seed := range faultnet.Seeds(t, testenv.ByLane(3, 40)) {
		synctest.Test(t, func(t *testing.T) {
			storage := eventsrc.Memory()
			counts, err := bank.Run(t.Context(), bank.Config{Seed: seed, Processes: []eventsrc.Storage{storage, storage}, Calls: 30, Slow: 1200 * time.Millisecond})
			require.NoError(t, err, "SEED=%d", seed)
			require.Greater(t, counts["stored"], 60, counts)
		})
	}
}

func TestTheBankOnASlowLeader(t *testing.T) {
	for seed := range faultnet.Seeds(t, testenv.ByLane(1, 10)) {
		synctest.Test(t, func(t *testing.T) {
			srv := slowleader.Run(t, eventstoretest.Dev())
			processes := []eventsrc.Storage{eventsrc.On(srv.Client(t)), eventsrc.On(srv.Client(t))}
			counts, err := bank.Run(t.Context(), bank.Config{Seed: seed, Processes: processes, Calls: 12, Slow: 300 * time.Millisecond})
			require.NoError(t, err, "SEED=%d", seed)
			require.Greater(t, counts["stored"], 20, counts)
		})
	}
}

// cutter dials connections that it can cut.
type cutter struct {
	faultnet.Distance
	mu    sync.Mutex
	conns []net.Conn
}

func (c *cutter) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := c.Distance.Dial(ctx, network, addr)
	if err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.conns = append(c.conns, conn)
	}
	return conn, err
}

func (c *cutter) cut() {
	c.mu.Lock()
	conns := c.conns
	c.conns = nil
	c.mu.Unlock()
	for _, conn := range conns {
		_ = conn.Close()
	}
}

func TestTheBankOnAClusterWithFaults(t *testing.T) {
	all := make(map[string]int)
	for seed := range faultnet.Seeds(t, testenv.ByLane(1, 10)) {
		synctest.Test(t, func(t *testing.T) {
			dialect := server.Dialect261()
			dialect.TLS = seed%2 == 0
			cluster := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect, NoAuth: true}))
			cfg := bank.Config{Seed: seed, Calls: 12, Slow: 300 * time.Millisecond, IsFault: eventstore.Retryable}
			var networks []*cutter
			for range 2 {
				network := &cutter{Distance: faultnet.Distance{Inner: cluster, RoundTrip: 5 * time.Millisecond}}
				networks, cfg.Processes = append(networks, network), append(cfg.Processes, eventsrc.On(dialGRPC(t, cluster.GRPCURL(), network.Dial)))
			}
			calm := make(chan struct{})
			var faults sync.WaitGroup
			faults.Go(func() {
				for rnd := rand.New(rand.NewPCG(seed, 99)); ; {
					select {
					case <-calm:
						return
					case <-time.After(time.Duration(50+rnd.IntN(600)) * time.Millisecond):
					}
					if rnd.IntN(4) > 0 {
						networks[rnd.IntN(2)].cut()
						all["lost connections"]++
						continue
					}
					leader := cluster.Leader()
					cluster.Kill(leader)
					time.Sleep(time.Second)
					cluster.Start(leader)
					cluster.Ready()
					all["leader changes"]++
				}
			})
			cfg.Calm = func() { close(calm); faults.Wait() }
			counts, err := bank.Run(t.Context(), cfg)
			require.NoError(t, err, "SEED=%d", seed)
			require.Greater(t, counts["stored"], 20, counts)
			for outcome, n := range counts {
				all[outcome] += n
			}
		})
	}
	t.Log(all)
}

// brokenStorage changes each append to several streams.
type brokenStorage struct {
	eventsrc.MultiAppender
	change func(ctx context.Context, s eventsrc.MultiAppender, appends []eventstore.StreamAppend) error
}

func (b *brokenStorage) AppendStreams(ctx context.Context, appends []eventstore.StreamAppend) ([]eventstore.WriteResult, error) {
	results := make([]eventstore.WriteResult, len(appends))
	for i, a := range appends {
		results[i].Last = a.Expected + eventstore.ExpectedVersion(len(a.Events))
	}
	return results, b.change(ctx, b.MultiAppender, slices.Clone(appends))
}

func TestTheBankFindsPlantedBugs(t *testing.T) {
	for finding, bug := range map[string]func(context.Context, eventsrc.MultiAppender, []eventstore.StreamAppend) error{
		"no serial order": func(ctx context.Context, s eventsrc.MultiAppender, appends []eventstore.StreamAppend) error {
			_, err := s.AppendStreams(ctx, slices.DeleteFunc(appends, func(a eventstore.StreamAppend) bool { return len(a.Events) == 0 }))
			return err
		},
		"stored (twice|in part)": func(ctx context.Context, s eventsrc.MultiAppender, appends []eventstore.StreamAppend) error {
			for _, a := range appends {
				if _, err := s.Append(ctx, a.Stream, a.Expected, a.Events); err != nil {
					return err
				}
			}
			return nil
		},
	} {
		// The bank reports only its first finding. Depending on the schedule, that can be another symptom of the same bug.
		var found error
		isExpected := regexp.MustCompile(finding).MatchString
		for seed := uint64(0); !isExpected(fmt.Sprint(found)) && seed < 50; seed++ {
			synctest.Test(t, func(t *testing.T) {
				storage := &brokenStorage{eventsrc.Memory().(eventsrc.MultiAppender), bug}
				_, found = bank.Run(t.Context(), bank.Config{Seed: seed, Processes: []eventsrc.Storage{storage, storage}, Calls: 30, Slow: time.Millisecond})
			})
		}
		require.Error(t, found, finding)
		require.Regexp(t, finding, found.Error())
	}
}
