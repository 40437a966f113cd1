package listener_test

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
)

func TestAPatchNeverRunsBesideAnotherInstance(t *testing.T) {
	eachTeam(t, func(t *testing.T, m *team) {
		m.cfg.Partitions = 0
		m.round()
		active, stop := m.start("active")
		m.requireCaughtUp(active)
		standby, stopStandby := m.start("standby")
		for _, l := range []*listener.Listener{standby, m.instance("job")} {
			_, err := l.RunPatch(t.Context(), listener.PatchConfig{}, panicking)
			require.ErrorContains(t, err, "another instance is handling events, and the patch could overwrite their rows; call RunPatch on that instance")
		}
		stopStandby()
		stop()

		// A job may patch while nothing runs, and an instance that starts meanwhile waits.
		calls := 0
		_, err := m.instance("job").RunPatch(t.Context(), listener.PatchConfig{}, func(context.Context, eventstore.ResolvedEvent) error {
			if calls == 0 {
				m.round()
				active, _ = m.start("late")
			}
			calls++
			time.Sleep(time.Second)
			require.Len(t, m.behind(), teamKeys)
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, teamKeys, calls)
		m.requireCaughtUp(active)
	})
}

// Idle partitions let their leases expire, so the job gets them.
func TestAPatchInAJobHoldsThePartitionsUp(t *testing.T) {
	eachTeam(t, func(t *testing.T, m *team) {
		m.round()
		l, _ := m.start("a")
		time.Sleep(time.Minute)
		next := sync.OnceFunc(m.round)
		_, err := m.instance("job").RunPatch(t.Context(), listener.PatchConfig{}, func(context.Context, eventstore.ResolvedEvent) error {
			next()
			time.Sleep(time.Second)
			require.Len(t, m.behind(), teamKeys)
			return nil
		})
		require.NoError(t, err)
		time.Sleep(time.Minute)
		m.requireCaughtUp(l)
	})
}

func TestAPatchOutlastsRunUnlessAnotherInstanceTakesOver(t *testing.T) {
	for _, hasStandby := range []bool{false, true} {
		withTeam(t, "tx", func(t *testing.T, m *team) {
			m.cfg.Partitions = 0
			m.round()
			store := &lateAcquire{leasedTxStore: m.cfg.Store.(*leasedTxStore)}
			active, _ := m.start("active", func(cfg *listener.Config) { cfg.Store = store })
			m.requireCaughtUp(active)
			stopStandby := func() {}
			if hasStandby {
				_, stopStandby = m.start("standby")
			}
			calls := 0
			_, err := active.RunPatch(t.Context(), listener.PatchConfig{}, func(context.Context, eventstore.ResolvedEvent) error {
				calls++
				if calls == 10 {
					m.round()
					store.isLate.Store(true)
					active.Stop()
					time.AfterFunc(5*time.Second, stopStandby)
					time.Sleep(time.Second)
				}
				return nil
			})
			if hasStandby {
				require.ErrorContains(t, err, "another instance has handled events since")
				require.Equal(t, 10, calls)
			} else {
				require.NoError(t, err)
				require.Equal(t, teamKeys, calls)
			}
		})
	}
}

func TestAPatchOutlastsAnOutageOfTheStore(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		storeClient, cutOff := cuttable(t, eventstoretest.Run(t, eventstoretest.InMemory()))
		write(t, c, 0, 100)
		l := newOfKind(t, "plain", c, listener.Config{Name: "l", Stream: "s", Store: listener.StreamStore(storeClient, "checkpoint-")}, succeed)
		keepRunning(t, l)
		time.Sleep(time.Minute)
		var got seen
		_, err := l.RunPatch(t.Context(), listener.PatchConfig{}, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 10 {
				cutOff(true)
				time.AfterFunc(time.Minute, func() { cutOff(false) })
			}
			time.Sleep(time.Second)
			return got.handle(ctx, e)
		})
		require.NoError(t, err)
		got.want(t, 0, 100)
	})
}

// lateAcquire is a store in which another instance gets a free lease first.
type lateAcquire struct {
	*leasedTxStore
	isLate atomic.Bool
}

func (s *lateAcquire) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	if s.isLate.Load() {
		time.Sleep(3 * time.Second)
	}
	return s.leasedTxStore.Acquire(ctx, name, owner, ttl)
}

func TestPauseOnAStandbyWarns(t *testing.T) {
	bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
		const warning = "the active instance keeps handling events"
		cfg := holding()
		for i := range 2 {
			l := newOfKind(t, "tx", c, cfg, succeed)
			keepRunning(t, l)
			_, err := l.Pause(t.Context())
			require.NoError(t, err)
			require.Equal(t, i, strings.Count(log.String(), warning))
		}
	})
}
