package listener_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

const notValid = "is not a valid checkpoint"

func checkpointOf(t *testing.T, text string) (at eventstore.Checkpoint) {
	t.Helper()
	require.NoError(t, at.UnmarshalText([]byte(text)))
	return at
}

// addToStored appends text to a stored checkpoint, as a later release might.
func addToStored(t *testing.T, store listener.Store, name, text string) eventstore.Checkpoint {
	t.Helper()
	at, err := store.Load(t.Context(), name)
	require.NoError(t, err)
	at = checkpointOf(t, at.String()+text)
	require.NoError(t, store.Save(t.Context(), name, at))
	return at
}

func TestAStateThatIsNotUnderstoodConfirmsNothing(t *testing.T) {
	for _, c := range []struct {
		name       string
		partitions int
		stored     string
		added      string
	}{
		{"an unknown tag", 0, "l", " with event 1 still to do"},
		{"the state of a partition", 0, "l", " with epoch 3"},
		{"text after the layout", 1, "l", ", key 7"},
		{"text after the epoch", 1, "l/partition-0", ", key 7"},
	} {
		t.Run(c.name, func(t *testing.T) {
			eachTeam(t, func(t *testing.T, m *team) {
				m.cfg.Partitions = c.partitions
				m.round()
				first, stop := m.start("first")
				m.requireCaughtUp(first)
				stop()
				stored := addToStored(t, m.cfg.Store, c.stored, c.added)
				m.round()

				l := m.instance("second")
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				require.ErrorContains(t, l.WaitFor(ctx, "order-0", 0), notValid)
				require.ErrorContains(t, l.CatchUp(ctx), notValid)
				require.ErrorContains(t, l.Check(ctx, time.Hour), notValid)
				require.Equal(t, eventstore.Start, l.Status().Checkpoint)
				require.ErrorContains(t, l.Run(ctx), stored.String())
				_, err := l.RunPatch(ctx, listener.PatchConfig{}, succeed)
				require.ErrorContains(t, err, notValid)
				_, err = l.Pause(ctx)
				require.ErrorContains(t, err, notValid)
				require.NoError(t, ctx.Err(), "waiting cannot help")

				require.Len(t, m.behind(), teamKeys)
				now, err := m.cfg.Store.Load(ctx, c.stored)
				require.NoError(t, err)
				require.Equal(t, stored, now)
				if m.kind == "tx" {
					require.NoError(t, listener.Reset(ctx, l, m.clear))
					l, _ = m.start("third")
					m.requireCaughtUp(l)
				}
			})
		})
	}
}

func TestARunningListenerNeverOverwritesAStateThatItDoesNotUnderstand(t *testing.T) {
	eachTeam(t, func(t *testing.T, m *team) {
		m.cfg.Partitions = 0
		m.round()
		l := m.instance("a")
		stop := start(t, l)
		time.Sleep(10 * time.Second)
		stored := addToStored(t, m.cfg.Store, "l", " with event 1 still to do")
		m.round()
		time.Sleep(time.Minute)
		require.ErrorContains(t, stop(), notValid)
		now, err := m.cfg.Store.Load(t.Context(), "l")
		require.NoError(t, err)
		require.Equal(t, stored, now)
	})
}

// A reset rewrites the states before it deletes anything, and cannot keep the unknown text.
func TestAFailedResetDoesNotMakeAnUnknownStateValid(t *testing.T) {
	for _, name := range []string{"l", "l/partition-0"} {
		withTeam(t, "tx", func(t *testing.T, m *team) {
			m.round()
			l, stop := m.start("a")
			m.requireCaughtUp(l)
			stop()
			addToStored(t, m.cfg.Store, name, ", key 7")
			for range 3 {
				require.ErrorIs(t, listener.Reset(t.Context(), l, func(context.Context, *txData) error { return context.Canceled }), context.Canceled)
				require.ErrorContains(t, checkBriefly(t, l, time.Hour), notValid, name)
			}

			require.NoError(t, listener.Reset(t.Context(), l, m.clear))
			l, _ = m.start("b")
			m.requireCaughtUp(l)
		})
	}
}

// Neither a layout nor an epoch can be read here, so the reset leaves the partition's state to the next split.
func TestAResetGetsRidOfPartitionsThatAreNotUnderstood(t *testing.T) {
	for _, whole := range []string{"start with shards 6", "start with partitions 6 epochs 2-3 (in use: do not clear)"} {
		withTeam(t, "tx", func(t *testing.T, m *team) {
			m.round()
			require.NoError(t, m.cfg.Store.Save(t.Context(), "l", checkpointOf(t, whole)))
			require.NoError(t, m.cfg.Store.Save(t.Context(), "l/partition-0", checkpointOf(t, "start with shard 7")))
			require.NoError(t, listener.Reset(t.Context(), m.instance("job"), m.clear))
			l, _ := m.start("a")
			m.requireCaughtUp(l)
		})
	}
}

func TestALoadedCheckpointIsAPositionLikeAnyOther(t *testing.T) {
	for _, text := range []string{
		"after 2 held 17-3", "after 2 with epoch 3", "after 2 with partitions 8 epochs 2-3 (in use: do not clear)", "after 2 with key 7",
	} {
		for kind := range kinds {
			for _, n := range []int{0, 2} {
				bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
					write(t, c, 0, 5)
					loaded := checkpointOf(t, text)
					var got, patched seen
					l := newOfKind(t, kind, c, listener.Config{Stream: "s", From: loaded, Partitions: n}, got.handle)
					require.NoError(t, runFor(t, l, time.Minute), text)
					got.want(t, 3, 2)

					until, err := l.RunPatch(t.Context(), listener.PatchConfig{Name: "p", Until: loaded}, patched.handle)
					require.NoError(t, err, text)
					require.Equal(t, eventstore.After(2), until)
					patched.want(t, 0, 3)
				})
			}
		}
	}
}
