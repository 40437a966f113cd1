package listener_test

import (
	"context"
	"fmt"
	"hash/crc32"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// overloadScenario has pods whose handlers take some time, while an event arrives every 3 s.
type overloadScenario struct {
	t        *testing.T
	srv      *eventstoretest.Server
	store    *eventstoretest.Server
	log      locked.Text
	leaseTTL time.Duration // of the next pod
	broken   atomic.Int64  // calls whose context was canceled
}

func withSteadyWrites(t *testing.T, test func(t *testing.T, s *overloadScenario)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &overloadScenario{t: t, srv: eventstoretest.Run(t, eventstoretest.InMemory()), store: eventstoretest.Run(t, eventstoretest.InMemory())}
		c := s.srv.Client(t)
		var writer sync.WaitGroup
		writer.Go(func() {
			for i := 0; pause.For(t.Context(), 3*time.Second) == nil; i++ {
				_, _ = c.AppendOne(t.Context(), fmt.Sprint("order-", i%50), eventstore.Any, eventstore.JSONEvent("changed", i))
			}
		})
		t.Cleanup(writer.Wait)
		test(t, s)
	})
}

func (s *overloadScenario) pod(c *eventstore.Client, partitions int, takes time.Duration) *listener.Listener {
	l, err := listener.New(c, listener.Config{
		Name: "l", Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("order-"), Partitions: partitions, LeaseTTL: s.leaseTTL,
		Store: listener.StreamStore(s.store.Client(s.t), "checkpoint-"), Logger: slog.New(slog.NewTextHandler(&s.log, nil)),
	}, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
		err := pause.For(ctx, takes)
		if err != nil {
			s.broken.Add(1)
		}
		return err
	})
	require.NoError(s.t, err)
	keepRunning(s.t, l)
	return l
}

func (s *overloadScenario) offers() int { return strings.Count(s.log.String(), "lets a standby try") }

func TestTheCureForLagBecomesReady(t *testing.T) {
	for name, c := range map[string]struct {
		before, after int
		takes         time.Duration
	}{
		"a faster handler":                {0, 0, 3300 * time.Millisecond},
		"partitions":                      {0, 4, 3300 * time.Millisecond},
		"a faster handler for partitions": {6, 6, 40 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withSteadyWrites(t, func(t *testing.T, s *overloadScenario) {
				s.pod(s.srv.Client(t), c.before, c.takes)
				s.pod(s.srv.Client(t), c.before, c.takes)
				time.Sleep(time.Minute)
				cure := s.pod(s.srv.Client(t), c.after, 0)
				time.Sleep(8 * time.Minute)
				require.NoError(t, catchUpWithin(t, cure, 2*time.Second))
			})
		})
	}
}

func TestAnInstanceThatCannotKeepUpOffersItsLeaseBetweenCallsAndRarely(t *testing.T) {
	for takes, want := range map[time.Duration]int{time.Second: 0, 4 * time.Second: 6, 10 * time.Minute: 2} {
		withSteadyWrites(t, func(t *testing.T, s *overloadScenario) {
			s.pod(s.srv.Client(t), 0, takes)
			time.Sleep(time.Hour)
			require.InDelta(t, want, s.offers(), float64(min(want, 1)), takes)
			require.Zero(t, s.broken.Load(), takes)
		})
	}
}

// The age of the unhandled events grows for five minutes, because all were written at once.
func TestARebuildKeepsItsLease(t *testing.T) {
	withSteadyWrites(t, func(t *testing.T, s *overloadScenario) {
		c := s.srv.Client(t)
		writeTypes(t, c, "order-import", slices.Repeat([]string{"imported"}, 600)...)
		l := s.pod(c, 0, 500*time.Millisecond)
		time.Sleep(10 * time.Minute)
		require.NoError(t, catchUpWithin(t, l, 2*time.Second))
		require.Zero(t, s.offers())
	})
}

func TestAPausedInstanceKeepsItsLease(t *testing.T) {
	withSteadyWrites(t, func(t *testing.T, s *overloadScenario) {
		l := s.pod(s.srv.Client(t), 0, 90*time.Second)
		time.Sleep(3*time.Minute - 10*time.Second) // the offer is due when this call returns
		_, err := l.Pause(t.Context())
		require.NoError(t, err)
		time.Sleep(time.Hour)
		require.Equal(t, listener.StatePaused, l.Status().State)
		require.Zero(t, s.offers())
	})
}

func TestOverloadedInstancesAllKeepWorking(t *testing.T) {
	testenv.FullLaneOnly(t)
	withSteadyWrites(t, func(t *testing.T, s *overloadScenario) {
		var pods []*listener.Listener
		for range 3 {
			pods = append(pods, s.pod(s.srv.Client(t), 6, 40*time.Second))
		}
		time.Sleep(time.Hour)
		for _, l := range pods {
			require.Greater(t, l.Status().Handled, int64(140), "a third of what six partitions can do is 180")
		}
	})
}

// cuttable returns a client, and a function that keeps it from the server or lets it through again.
func cuttable(t *testing.T, srv *eventstoretest.Server, opts ...eventstore.Option) (_ *eventstore.Client, cutOff func(bool)) {
	t.Helper()
	var isDisconnected atomic.Bool
	c := srv.Client(t, append(opts, eventstore.WithDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		if isDisconnected.Load() {
			return nil, syscall.EHOSTUNREACH
		}
		return srv.Dial(ctx, network, address)
	}))...)
	return c, func(is bool) {
		isDisconnected.Store(is)
		if is {
			srv.Cut()
		}
	}
}

func TestAnInstanceThatStaysDisconnectedAfterAnOutageGetsNoPartitions(t *testing.T) {
	for _, row := range []struct{ partitions, recovers int }{{4, 0}, {4, 1}, {1, 0}, {1, 1}} {
		withSteadyWrites(t, func(t *testing.T, s *overloadScenario) {
			var pods [2]*listener.Listener
			var cutOff [2]func(bool)
			for i := range pods {
				var c *eventstore.Client
				c, cutOff[i] = cuttable(t, s.srv)
				pods[i] = s.pod(c, row.partitions, 0)
			}
			time.Sleep(time.Minute)
			cutOff[0](true)
			cutOff[1](true)
			time.Sleep(5 * time.Minute)
			cutOff[row.recovers](false)
			time.Sleep(time.Minute)
			require.NoError(t, catchUpWithin(t, pods[row.recovers], 2*time.Second))
		})
	}
}

func TestAnInstanceWithoutTheEventStoreSaysSoAndMakesWay(t *testing.T) {
	for _, n := range []int{0, 4} {
		withSteadyWrites(t, func(t *testing.T, s *overloadScenario) {
			c, cutOff := cuttable(t, s.srv)
			unlucky := s.pod(c, n, 0)
			time.Sleep(5 * time.Second)
			healthy := s.pod(s.srv.Client(t), n, 0)
			time.Sleep(time.Minute)
			cutOff(true)
			time.Sleep(15 * time.Second)
			require.Equal(t, "the event store cannot be reached", unlucky.Status().Problem)
			for range 10 {
				time.Sleep(3 * time.Minute)
				require.NoError(t, catchUpWithin(t, healthy, 2*time.Second), "%d partitions", n)
			}
			cutOff(false)
			time.Sleep(time.Minute)
			require.NotEqual(t, "the event store cannot be reached", unlucky.Status().Problem)
		})
	}
}

// Acquire blocks both while the lease is taken and while packets are dropped.
func TestAStandbyWithoutItsStoreSaysSo(t *testing.T) {
	bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
		cfg := holding()
		keepRunning(t, newOfKind(t, "tx", c, cfg, succeed))
		standby := newOfKind(t, "tx", c, cfg, succeed)
		cfg.Store.(*leasedTxStore).locked(t, func() {
			keepRunning(t, standby)
			time.Sleep(10 * time.Second)
			s := standby.Status()
			require.Equal(t, "this instance has no lease", s.Problem)
			require.ErrorContains(t, s.LastError, "the store does not answer")
			require.NotContains(t, log.String(), "this is normal")
		})
		time.Sleep(time.Minute)
		require.Equal(t, "the listener waits for the lease", standby.Status().Problem)
	})
}

func TestTheCureGetsItsTurnWithAnotherLeaseTTL(t *testing.T) {
	for _, ttls := range [][2]time.Duration{{15 * time.Second, 5 * time.Minute}, {5 * time.Second, 15 * time.Second}, {time.Minute, 5 * time.Second}} {
		for phase := range 5 {
			withSteadyWrites(t, func(t *testing.T, s *overloadScenario) {
				s.leaseTTL = ttls[0]
				s.pod(s.srv.Client(t), 0, 4*time.Second)
				time.Sleep(time.Minute + time.Duration(phase)*300*time.Millisecond)
				s.leaseTTL = ttls[1]
				cure := s.pod(s.srv.Client(t), 0, 0)
				time.Sleep(3 * time.Minute)
				require.NoError(t, catchUpWithin(t, cure, 2*time.Second), "%v\n%s", ttls, s.log.String())
			})
		}
	}
}

func TestAnInstanceThatIsDisconnectedOffersItsLeaseAgain(t *testing.T) {
	withSteadyWrites(t, func(t *testing.T, s *overloadScenario) {
		c, cutOff := cuttable(t, s.srv)
		s.pod(c, 0, 0)
		cutOff(true)
		time.Sleep(3 * time.Minute)
		require.Equal(t, 1, s.offers(), "which nobody has taken")
		require.NoError(t, catchUpWithin(t, s.pod(s.srv.Client(t), 0, 0), 2*time.Minute))
	})
}

func TestOnInitIsRareWhileAllInstancesAreDisconnected(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, _ *eventstore.Client) {
		store := newLeasedTxStore()
		var inits atomic.Int64
		onInit := func(context.Context) error {
			inits.Add(1)
			return nil
		}
		for range 2 {
			keepRunning(t, newOfKind(t, "plain", srv.Client(t), listener.Config{Stream: "s", Store: store, OnInit: onInit}, succeed))
		}
		srv.Refuse()
		srv.Cut()
		time.Sleep(20 * time.Minute)
		require.InDelta(t, 12, inits.Load(), 5, "one in about two minutes")
	})
}

// OnInit empties a cache, which takes five minutes to fill. Meanwhile the lag grows.
func TestALoneInstanceGetsTimeToWarmUp(t *testing.T) {
	withSteadyWrites(t, func(t *testing.T, s *overloadScenario) {
		cached := map[string]bool{}
		cfg := holding()
		cfg.OnInit = func(context.Context) error {
			clear(cached)
			return nil
		}
		l := newOfKind(t, "plain", s.srv.Client(t), cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
			if !cached[e.Event.Stream] {
				time.Sleep(6 * time.Second)
			}
			cached[e.Event.Stream] = true
			return nil
		})
		keepRunning(t, l)
		time.Sleep(10 * time.Minute)
		require.NoError(t, catchUpWithin(t, l, 2*time.Second))
	})
}

// The old pod is left with three of six partitions. It keeps up with all of them but those in which its handler is slow.
func TestTwoLaggingPartitionsAreAnOverload(t *testing.T) {
	for lagging, shedsPartitions := range map[int]bool{1: false, 2: true} {
		withSteadyWrites(t, func(t *testing.T, s *overloadScenario) {
			cfg := holding()
			cfg.Partitions = 6
			cfg.Logger = slog.New(slog.NewTextHandler(&s.log, nil))
			startedAt := time.Now()
			var mu sync.Mutex
			slow := map[uint32]bool{}
			isSlow := func(stream string) bool {
				mu.Lock()
				defer mu.Unlock()
				partition := crc32.ChecksumIEEE([]byte(stream)) % 6
				if len(slow) < lagging && time.Since(startedAt) > time.Minute {
					slow[partition] = true
				}
				return slow[partition]
			}
			keepRunning(t, newOfKind(t, "plain", s.srv.Client(t), cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
				if isSlow(e.Event.Stream) {
					return pause.For(ctx, 50*time.Second)
				}
				return nil
			}))
			faster := newOfKind(t, "plain", s.srv.Client(t), cfg, succeed)
			keepRunning(t, faster)
			time.Sleep(8 * time.Minute)
			require.Equal(t, shedsPartitions, strings.Contains(s.log.String(), "leaves its partitions"), lagging)
			require.Equal(t, shedsPartitions, catchUpWithin(t, faster, 2*time.Second) == nil, lagging)
		})
	}
}
