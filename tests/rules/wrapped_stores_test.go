package rules

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// hidingStore has only the methods of a Store, and gives each name a prefix.
type hidingStore struct {
	store  listener.Store
	prefix string
}

func (s hidingStore) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	return s.store.Load(ctx, s.prefix+name)
}

func (s hidingStore) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return s.store.Save(ctx, s.prefix+name, at)
}

// leasingStore also passes on the leases.
type leasingStore struct {
	listener.Store
	listener.Leaser
}

func newLeasingStore(store listener.Store) leasingStore {
	return leasingStore{store, store.(listener.Leaser)}
}

// Two replicas share a StreamStore through a wrapper. Each event is handled once, unless the program says otherwise.
func TestAWrappedStoreLosesNoLeaseSilently(t *testing.T) {
	hide := func(store listener.Store) listener.Store { return hidingStore{store, "acme/"} }
	for _, in := range []struct {
		name    string
		wrap    func(listener.Store) listener.Store
		noLease bool
		want    []int64
		err     error
	}{
		{name: "passed on", wrap: func(store listener.Store) listener.Store { return newLeasingStore(store) }, want: []int64{0}},
		{name: "hidden", wrap: hide, err: eventstore.ErrArgument},
		{name: "hidden twice", wrap: func(store listener.Store) listener.Store { return hide(hide(store)) }, err: eventstore.ErrArgument},
		{name: "hidden with NoLease", wrap: hide, noLease: true, want: []int64{0, 0}},
		{name: "bare with NoLease", wrap: func(store listener.Store) listener.Store { return store }, noLease: true, want: []int64{0, 0}},
	} {
		for _, w := range ways {
			if w.isTx {
				continue
			}
			cell(t, in.name, w.name, func(t *testing.T, c *eventstore.Client) {
				var got seen
				var stops []func() error
				for range 2 {
					cfg := listener.Config{Name: name, Stream: "orders", Store: in.wrap(listener.StreamStore(c, "checkpoint-")), NoLease: in.noLease}
					stops = append(stops, start(t, w.new(t, c, cfg, nil, got.handle).Run))
					time.Sleep(time.Minute)
				}

				add(t, c, "orders", 1)
				time.Sleep(time.Minute)
				for _, stop := range stops {
					require.ErrorIs(t, stop(), in.err)
				}
				require.Equal(t, in.want, got.numbers())
			})
		}
	}
}

// A listener on $all does not get the checkpoints of a StreamStore that is behind a wrapper.
func TestAWrappedStreamStoreKeepsItsRecords(t *testing.T) {
	for _, w := range ways {
		if w.isTx {
			continue
		}
		cell(t, "own checkpoints", w.name, func(t *testing.T, c *eventstore.Client) {
			add(t, c, "orders", 1)
			var got seen
			cfg := listener.Config{Name: name, Stream: eventstore.AllStreams, Where: eventstore.ExcludeSystemEvents()}
			cfg.Store = newLeasingStore(listener.StreamStore(c, "checkpoint-"))

			require.NoError(t, w.new(t, c, cfg, nil, got.handle).Run(within(t, 5*time.Minute)))
			require.Equal(t, []string{"0@orders (placed)"}, describe(&got))
		})
	}

	cell(t, "reports", "Partitions", func(t *testing.T, c *eventstore.Client) {
		cfg := listener.Config{Name: name, Stream: "orders", Partitions: 2, Store: newLeasingStore(listener.StreamStore(c, "checkpoint-"))}
		require.NoError(t, newPlain(c, cfg, nil, ignore).Run(within(t, time.Minute)))

		_, err := c.LastEvent(t.Context(), "listener_report-"+name)
		require.NoError(t, err)
	})
}

// Two listeners that have the default name do not share a checkpoint through two wrappers.
func TestWrappersOfOneStoreShareNoCheckpointByAccident(t *testing.T) {
	for row, in := range map[string]struct {
		prefix string
		want   error
	}{"the same name": {"a/", eventstore.ErrArgument}, "another name": {"b/", nil}} {
		cell(t, row, "New", func(t *testing.T, c *eventstore.Client) {
			store := listener.MemoryStore()
			run := func(prefix string) (stop func() error) {
				cfg := listener.Config{Stream: "orders", Store: &hidingStore{store, prefix}}
				stop = start(t, newPlain(c, cfg, nil, ignore).Run)
				time.Sleep(time.Second)
				return stop
			}

			stopFirst := run("a/")
			stopSecond := run(in.prefix)
			require.ErrorIs(t, errors.Join(stopSecond(), stopFirst()), in.want)
		})
	}
}

// A feed starts a new generation at From, whether or not it can remove a checkpoint.
func TestAWrappedStoreKeepsTheFromOfAFeed(t *testing.T) {
	for column, store := range map[string]listener.Store{"bare": listener.MemoryStore(), "wrapped": hidingStore{store: listener.MemoryStore()}} {
		cell(t, "From", column, func(t *testing.T, c *eventstore.Client) {
			add(t, c, "orders", 5)
			var got seen
			cfg := listener.Config{Name: name, Stream: "orders", From: eventstore.After(2), Store: store}

			require.NoError(t, newFeed(c, cfg, new(index), got.handle).Run(within(t, time.Minute)))
			require.Equal(t, []int64{3, 4}, got.numbers())
		})
	}
}
