package listener_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
)

// A listener never saves over a checkpoint that has moved back, but continues from there.
func TestASaveNeverCoversAnOlderCheckpoint(t *testing.T) {
	for _, parallel := range []int{1, 4} {
		bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
			store := listener.MemoryStore()
			var got seen
			l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Store: store, Parallel: parallel}, got.handle)
			require.NoError(t, err)
			stop := start(t, l)
			write(t, c, 0, 4)
			time.Sleep(time.Minute)
			require.NoError(t, store.Save(t.Context(), "l", eventstore.After(1)))
			write(t, c, 4, 1)
			time.Sleep(time.Minute)
			require.NoError(t, stop())
			require.Equal(t, []int64{0, 1, 2, 3, 4, 2, 3, 4}, got.numbers)
			require.Contains(t, log.String(), `back from \"after 3\" to \"after 1\"`)
		})
	}
}

// forgetful is a store that ignores saves.
type forgetful struct{ listener.Store }

func (forgetful) Save(context.Context, string, eventstore.Checkpoint) error { return nil }

func TestAStoreThatIgnoresSavesRepeatsNoEvent(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		var got seen
		l, err := listener.New(c, listener.Config{Stream: "s", Store: forgetful{listener.MemoryStore()}}, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		for i := range 3 {
			write(t, c, i, 1)
			time.Sleep(time.Minute)
		}
		require.NoError(t, stop())
		got.want(t, 0, 3)
	})
}

func TestTheLastSaveLeavesAnOlderCheckpoint(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		store := listener.MemoryStore()
		require.NoError(t, store.Save(t.Context(), "l", eventstore.After(3)))
		write(t, c, 0, 5)
		l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Store: store}, new(seen).handle)
		require.NoError(t, err)
		stop := start(t, l)
		require.NoError(t, store.Save(t.Context(), "l", eventstore.After(1)))
		require.NoError(t, stop())
		at, err := store.Load(t.Context(), "l")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(1), at)
	})
}

func TestAnIdleOwnerNoticesAnOlderCheckpoint(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		store := listener.StreamStore(c, "checkpoint-")
		write(t, c, 0, 4)
		var got seen
		l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Store: store}, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		time.Sleep(time.Minute)
		require.NoError(t, store.Save(t.Context(), "l", eventstore.After(1)))
		time.Sleep(6 * time.Second)
		require.NoError(t, stop())
		require.Equal(t, []int64{0, 1, 2, 3, 2, 3}, got.numbers)
	})
}

// A restored database has an older checkpoint and another token. The partition is idle, so it does not renew its lease.
func TestAnIdlePartitionNoticesARestoreThatTookItsLease(t *testing.T) {
	for kind := range kinds {
		withTeam(t, kind, func(t *testing.T, m *team) {
			const partition = "l/partition-0"
			db := newLeasedTxStore()
			m.cfg.Store, m.cfg.Partitions = db, 1
			l, _ := m.start("a")
			time.Sleep(time.Minute)
			backup, err := db.Load(t.Context(), partition)
			require.NoError(t, err)
			m.round()
			m.requireCaughtUp(l)
			time.Sleep(2 * time.Minute)

			lease, err := db.Acquire(t.Context(), partition, "restored", time.Minute)
			require.NoError(t, err)
			require.NoError(t, errors.Join(lease.Save(t.Context(), partition, backup), lease.Release(t.Context())))
			m.mu.Lock()
			clear(m.next)
			m.mu.Unlock()

			time.Sleep(20 * time.Second)
			require.Empty(t, m.behind(), kind)
		})
	}
}

func TestListenersDoNotShareTheDefaultName(t *testing.T) {
	dir, memory := t.TempDir(), listener.MemoryStore()
	for name, test := range map[string]struct {
		first, second listener.Config
		isRejected    bool
	}{
		"one store":         {listener.Config{Store: memory}, listener.Config{Store: memory}, true},
		"one folder":        {listener.Config{Store: listener.FileStore(dir)}, listener.Config{Store: listener.FileStore(dir + "/")}, true},
		"one chosen name":   {listener.Config{Store: memory}, listener.Config{Store: memory, Name: "s"}, true},
		"two chosen names":  {listener.Config{Store: memory, Name: "s"}, listener.Config{Store: memory, Name: "s"}, false},
		"another name":      {listener.Config{Store: memory}, listener.Config{Store: memory, Name: "other"}, false},
		"the default store": {listener.Config{}, listener.Config{}, false},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				build := func(cfg listener.Config) *listener.Listener {
					cfg.Stream = "s"
					l, err := listener.New(c, cfg, new(seen).handle)
					require.NoError(t, err)
					return l
				}
				stop, second := start(t, build(test.first)), build(test.second)
				err := start(t, second)()
				if test.isRejected {
					require.ErrorIs(t, err, eventstore.ErrArgument)
					require.ErrorContains(t, err, "give each read model its own Config.Name")
				} else {
					require.NoError(t, err)
				}
				require.NoError(t, stop())
				require.NoError(t, start(t, second)(), "the name is free again")
			})
		})
	}
}

func TestAFilteredListenerWithoutANameWarns(t *testing.T) {
	bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
		handle := func(context.Context, eventstore.ResolvedEvent) error { return nil }
		cfg := listener.Config{Name: "orders", Stream: eventstore.AllStreams, Where: eventstore.Category("order")}
		_, err := listener.New(c, cfg, handle)
		require.NoError(t, err)
		require.Empty(t, log.String())
		cfg.Name = ""
		_, err = listener.New(c, cfg, handle)
		require.NoError(t, err)
		require.Contains(t, log.String(), "has no Config.Name")
	})
}

func TestALeaseDoesNotLetListenersShareTheDefaultName(t *testing.T) {
	for _, owners := range [][2]string{{"", ""}, {"pod", "pod"}, {"pod-1", "pod-2"}} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			cfg := listener.Config{Stream: "s", Store: listener.StreamStore(c, "checkpoint-"), Owner: owners[0]}
			stop := start(t, newOfKind(t, "plain", c, cfg, succeed))
			time.Sleep(time.Second)

			cfg.Owner = owners[1]
			err := runFor(t, newOfKind(t, "plain", c, cfg, succeed), time.Second)
			if owners[0] == owners[1] {
				require.ErrorContains(t, err, "give each read model its own Config.Name")
			} else {
				require.NoError(t, err, "they are replicas")
			}
			require.NoError(t, stop())
		})
	}
}
