// Package storetest has the tests that every store of checkpoints must pass.
package storetest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

var checkpoints = []eventstore.Checkpoint{
	eventstore.After(0), eventstore.After(41), eventstore.At(0), eventstore.Start,
	eventstore.AfterPosition(eventstore.Position{Commit: 7, Prepare: 5}),
}

// Store tests an empty store.
func Store(t *testing.T, s listener.Store) {
	t.Helper()
	t.Run("load and save", func(t *testing.T) {
		ctx := t.Context()
		_, err := s.Load(ctx, "a")
		require.ErrorIs(t, err, listener.ErrNoCheckpoint)
		for _, at := range checkpoints {
			require.NoError(t, s.Save(ctx, "a", at))
			got, err := s.Load(ctx, "a")
			require.NoError(t, err)
			require.Equal(t, at, got)
		}
		for _, name := range []string{
			"a/b", "../a", "..", ".", " ", "A", "A ", "ä ö%", "a%2Fb", "a:b*?", ".a", "con", strings.Repeat("long", 100), "A\x00", "\xff",
		} {
			_, err := s.Load(ctx, name)
			if errors.Is(err, eventstore.ErrArgument) && (!utf8.ValidString(name) || strings.Contains(name, "\x00")) {
				require.ErrorIs(t, s.Save(ctx, name, eventstore.After(1)), eventstore.ErrArgument, name)
				continue // a store may refuse names that it cannot store, but must not change them
			}
			require.ErrorIs(t, err, listener.ErrNoCheckpoint, name)
			require.NoError(t, s.Save(ctx, name, eventstore.After(1)), name)
			got, err := s.Load(ctx, name)
			require.NoError(t, err, name)
			require.Equal(t, eventstore.After(1), got, name)
			require.NoError(t, s.Save(ctx, name, eventstore.After(2)), name)
		}
		got, err := s.Load(ctx, "a")
		require.NoError(t, err)
		require.Equal(t, checkpoints[len(checkpoints)-1], got, "different names have different checkpoints")
	})
	t.Run("concurrent calls", func(t *testing.T) {
		var all sync.WaitGroup
		for i := range 8 {
			all.Go(func() {
				name := fmt.Sprintf("many-%d", i%4)
				for n := range 10 {
					if err := s.Save(t.Context(), name, eventstore.After(int64(n))); err != nil {
						t.Errorf("save %s: %v", name, err)
					}
					if _, err := s.Load(t.Context(), name); err != nil {
						t.Errorf("load %s: %v", name, err)
					}
				}
			})
		}
		all.Wait()
		for i := range 4 {
			at, err := s.Load(t.Context(), fmt.Sprintf("many-%d", i))
			require.NoError(t, err)
			require.Equal(t, eventstore.After(9), at)
		}
	})
}

// Effects read and write a value in a transaction, as a handler does. Get returns "" if there is no value.
type Effects[T any] struct {
	Put func(tx T, key, value string) error
	Get func(tx T, key string) string
}

// TxStore tests an empty store with transactions.
func TxStore[T any](t *testing.T, s listener.TxStore[T], effects Effects[T]) {
	t.Helper()
	Store(t, s)
	const name = "tx"
	// look returns the checkpoint and the value of "k". It checks that InTx and Load return the same checkpoint.
	look := func(t *testing.T) (at eventstore.Checkpoint, value string) {
		t.Helper()
		rollBack := errors.New("roll back")
		err := s.InTx(t.Context(), name, func(tx T, in eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			at, value = in, effects.Get(tx, "k")
			return in, rollBack
		})
		require.ErrorIs(t, err, rollBack)
		if at.IsStart() {
			return at, value
		}
		loaded, err := s.Load(t.Context(), name)
		require.NoError(t, err)
		require.Equal(t, at, loaded)
		return at, value
	}
	put := func(ctx context.Context, value string, next eventstore.Checkpoint, then func() error) error {
		return s.InTx(ctx, name, func(tx T, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			if err := effects.Put(tx, "k", value); err != nil {
				return next, err
			}
			return next, then()
		})
	}
	succeed := func() error { return nil }

	t.Run("a missing checkpoint is zero", func(t *testing.T) {
		at, _ := look(t)
		require.Equal(t, eventstore.Checkpoint{}, at)
		_, err := s.Load(t.Context(), name)
		require.ErrorIs(t, err, listener.ErrNoCheckpoint, "reading does not save a checkpoint")
	})
	t.Run("effects and checkpoint are committed together", func(t *testing.T) {
		for i, next := range checkpoints {
			require.NoError(t, put(t.Context(), fmt.Sprint(i), next, succeed))
			at, value := look(t)
			require.Equal(t, next, at)
			require.Equal(t, fmt.Sprint(i), value)
		}
		require.NoError(t, s.Save(t.Context(), name, eventstore.After(5)))
		at, _ := look(t)
		require.Equal(t, eventstore.After(5), at, "Save and InTx use the same checkpoint")
	})
	t.Run("an error rolls back", func(t *testing.T) {
		broken := errors.New("broken")
		require.ErrorIs(t, put(t.Context(), "lost", eventstore.After(6), func() error { return broken }), broken)
		at, value := look(t)
		require.Equal(t, eventstore.After(5), at)
		require.NotEqual(t, "lost", value)
	})
	t.Run("a panic rolls back", func(t *testing.T) {
		require.PanicsWithValue(t, "broken", func() {
			_ = put(t.Context(), "lost", eventstore.After(6), func() error { panic("broken") })
		})
		at, value := look(t)
		require.Equal(t, eventstore.After(5), at)
		require.NotEqual(t, "lost", value)
	})
	t.Run("no transaction begins after the context has ended", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		err := put(ctx, "lost", eventstore.After(6), func() error { t.Error("the function was called"); return nil })
		require.ErrorIs(t, err, context.Canceled)
	})
	t.Run("concurrent transactions run one after the other", func(t *testing.T) {
		require.NoError(t, put(t.Context(), "", eventstore.After(0), succeed))
		var all sync.WaitGroup
		for range 8 {
			all.Go(func() {
				for range 10 {
					err := s.InTx(t.Context(), name, func(tx T, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
						n, _ := at.Number()
						return eventstore.After(n + 1), effects.Put(tx, "k", effects.Get(tx, "k")+".")
					})
					if err != nil {
						t.Errorf("transaction: %v", err)
					}
				}
			})
		}
		all.Wait()
		at, value := look(t)
		require.Equal(t, eventstore.After(80), at)
		require.Len(t, value, 80)
	})
}
