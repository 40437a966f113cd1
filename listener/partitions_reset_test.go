package listener_test

import (
	"context"
	"errors"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

func TestResetCoversAllPartitions(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		a, stopA := m.start("a")
		_, stopB := m.start("b")
		time.Sleep(5 * time.Second)
		m.round()
		for _, l := range []*listener.Listener{a, m.instance("tool"), m.instance("tool", partitions(0))} {
			m.round()
			require.NoError(t, listener.Reset(t.Context(), l, m.clear))
			m.round()
			m.requireCaughtUp(a)
			time.Sleep(5 * time.Second)

			require.ErrorContains(t, listener.Reset(t.Context(), l, func(context.Context, *txData) error { return errors.New("typo") }), "typo")
			m.round()
			m.requireCaughtUp(a)
			require.Equal(t, []int{3, 3}, m.shares())
		}
		stopA()
		stopB()
		require.NoError(t, listener.Reset(t.Context(), a, m.clear))
		l, _ := m.start("c", partitions(4))
		m.requireCaughtUp(l)
	})
}

func TestPartitionsWaitAfterAResetThatCrashed(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		a, _ := m.start("a")
		time.Sleep(time.Second)
		require.Panics(t, func() {
			_ = listener.Reset(t.Context(), m.instance("tool"), func(context.Context, *txData) error { panic("crash") })
		})
		m.round()
		time.Sleep(time.Minute)
		require.Len(t, m.behind(), teamKeys)
		require.ErrorContains(t, a.Status().LastError, "call Reset again")
		require.ErrorContains(t, catchUpWithin(t, a, time.Second), "call Reset again")
		require.NoError(t, listener.Reset(t.Context(), a, m.clear))
		m.requireCaughtUp(a)
	})
}

// A failover undoes a reset while the next split is under way, which then overwrites a restored checkpoint.
func TestFailedResetsDoNotReviveAnOverwrittenPartition(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		a, _ := m.start("a")
		m.round()
		m.requireCaughtUp(a)

		stored, err := m.cfg.Store.Load(t.Context(), "l")
		require.NoError(t, err)
		whole, err := checkpoints.Decode(stored)
		require.NoError(t, err)
		ofNextSplit := checkpoints.State{At: eventstore.Start, Epoch: whole.Layout.Last + 3}
		require.NoError(t, m.cfg.Store.Save(t.Context(), "l/partition-4", ofNextSplit.Encode()))

		errTypo := errors.New("typo")
		for range 5 { // the team's handler fails the test if it gets an event twice
			err := listener.Reset(t.Context(), a, func(context.Context, *txData) error { return errTypo })
			require.ErrorIs(t, err, errTypo)
			require.ErrorContains(t, err, `"l/partition-4" is newer`)
			m.round()
			time.Sleep(time.Minute)
			require.ErrorContains(t, catchUpWithin(t, a, time.Second), "call Reset again")
		}

		require.NoError(t, listener.Reset(t.Context(), a, m.clear))
		m.requireCaughtUp(a)
	})
}

// stallingStore delays the first transaction for one checkpoint, which then goes through although its caller has left.
type stallingStore struct {
	listener.TxStore[*txData]
	checkpoint       string
	hasStalled       atomic.Bool
	stalled, resumed chan struct{}
}

func (s *stallingStore) InTx(ctx context.Context, name string, do func(*txData, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	if name == s.checkpoint && !s.hasStalled.Swap(true) {
		close(s.stalled)
		<-s.resumed
		ctx = context.WithoutCancel(ctx)
	}
	return s.TxStore.InTx(ctx, name, do)
}

// startStalledSplit starts an instance without leases, and returns when its split is about to write a checkpoint.
func (m *team) startStalledSplit(checkpoint string) (resume func()) {
	store := &stallingStore{
		TxStore: m.cfg.Store.(listener.TxStore[*txData]), checkpoint: checkpoint, stalled: make(chan struct{}), resumed: make(chan struct{}),
	}
	m.start("stalled", func(cfg *listener.Config) { cfg.Store = store })
	<-store.stalled

	return func() {
		close(store.resumed)
		time.Sleep(time.Second)
	}
}

// requireNoRepeatAfterFailedResets lets resets fail. The team's handler fails the test if it gets an event twice.
func (m *team) requireNoRepeatAfterFailedResets() {
	m.t.Helper()
	tool := m.instance("tool")
	for range 3 {
		require.ErrorContains(m.t, listener.Reset(m.t.Context(), tool, deleteWithTypo), "typo")
		m.round()
		time.Sleep(time.Minute)
	}
	require.ErrorContains(m.t, catchUpWithin(m.t, tool, time.Second), "call Reset again")

	require.NoError(m.t, listener.Reset(m.t.Context(), tool, m.clear))
	m.requireCaughtUp(tool)
}

// A failover undoes a reset, and the split that has followed it goes on only after two resets have failed.
func TestASplitThatOutlastsAFailoverAppliesNothingTwice(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		store := newTxStore()
		m.cfg.Store = store
		a, stopA := m.start("a")
		m.round()
		m.requireCaughtUp(a)
		stopA()
		replica := store.data
		rows := maps.Clone(m.next)

		require.NoError(t, listener.Reset(t.Context(), a, m.clear))
		resume := m.startStalledSplit("l/partition-4")
		store.locked(t, func() { store.data = replica })
		m.next = rows
		for range 2 {
			require.ErrorContains(t, listener.Reset(t.Context(), a, deleteWithTypo), "typo")
		}

		resume()
		m.requireNoRepeatAfterFailedResets()
	})
}

// Two instances without leases split at once, and the loser writes its checkpoints after the winner has done some work.
func TestASplitThatLosesARaceAppliesNothingTwice(t *testing.T) {
	withTeam(t, "tx", func(_ *testing.T, m *team) {
		m.cfg.Store = newTxStore()
		resumeWinner := m.startStalledSplit("l/partition-1")
		resumeLoser := m.startStalledSplit("l/partition-0")

		resumeWinner()
		m.round()
		m.requireCaughtUp(m.instance("observer"))

		resumeLoser()
		m.requireNoRepeatAfterFailedResets()
	})
}

// troubledStore is a store that calls before ahead of each request, and returns its error.
type troubledStore struct {
	listener.TxStore[*txData]
	before func(ctx context.Context, isLoad bool, name string) error
}

func (s troubledStore) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if err := s.before(ctx, true, name); err != nil {
		return eventstore.Start, err
	}
	return s.TxStore.Load(ctx, name)
}

func (s troubledStore) InTx(ctx context.Context, name string, do func(*txData, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	if err := s.before(ctx, false, name); err != nil {
		return err
	}
	return s.TxStore.InTx(ctx, name, do)
}

// troubledTool returns the listener of another process, whose store has trouble.
func (m *team) troubledTool(before func(ctx context.Context, isLoad bool, name string) error) *listener.Listener {
	return m.instance("tool", func(cfg *listener.Config) {
		cfg.Store = troubledStore{cfg.Store.(listener.TxStore[*txData]), before}
	})
}

func deleteWithTypo(context.Context, *txData) error { return errors.New("typo") }

func TestPartitionsContinueAfterAFailedResetOnATroubledStore(t *testing.T) {
	for name, before := range map[string]func(context.Context, bool, string) error{
		"slow": func(ctx context.Context, _ bool, _ string) error { return pause.For(ctx, 2*time.Second) },
		"garbled": func(_ context.Context, isLoad bool, name string) error {
			if isLoad && name == "l/partition-4" {
				return eventstore.ErrArgument
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTeam(t, "tx", func(t *testing.T, m *team) {
				a, _ := m.start("a")
				m.round()
				m.requireCaughtUp(a)

				require.EqualError(t, listener.Reset(t.Context(), m.troubledTool(before), deleteWithTypo), `listener "l": reset: rolled back: typo`)
				m.round()
				m.requireCaughtUp(a)
			})
		})
	}
}

// From each request of a reset on, in turn, the store is down for a while, or the caller has given up.
func TestPartitionsContinueWhereverAResetFails(t *testing.T) {
	errDown := errors.New("connection refused")
	for _, cause := range []error{errDown, context.Canceled} {
		withTeam(t, "tx", func(t *testing.T, m *team) {
			a, _ := m.start("a")
			m.round()
			m.requireCaughtUp(a)

			total := 0 // the last of these requests lets the partitions continue
			counting := m.troubledTool(func(context.Context, bool, string) error { total++; return nil })
			require.ErrorContains(t, listener.Reset(t.Context(), counting, deleteWithTypo), "typo")
			require.Greater(t, total, 2*m.cfg.Partitions)

			for failing := 1; failing < total; failing++ {
				ctx, cancel := context.WithCancel(t.Context())
				requests := 0
				var failedAt time.Time
				tool := m.troubledTool(func(ctx context.Context, _ bool, _ string) error {
					if requests++; requests == failing {
						failedAt = time.Now()
						if errors.Is(cause, context.Canceled) {
							cancel()
						}
					}
					if errors.Is(cause, errDown) && time.Since(failedAt) < time.Second {
						return errDown
					}
					return pause.For(ctx, time.Second)
				})
				err := listener.Reset(ctx, tool, deleteWithTypo)
				cancel()
				require.ErrorIs(t, err, cause)
				require.Less(t, time.Since(failedAt), 4*time.Second, "a request for each partition takes longer")

				m.round()
				m.requireCaughtUp(a)
			}
		})
	}
}
