package listener_test

import (
	"context"
	"errors"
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
