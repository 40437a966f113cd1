package storetest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// IDs tests that a store keeps the ids of checkpoints for listener.New.
func IDs(t *testing.T, s listener.Store) {
	t.Helper()
	testIDs(t, s, func(c *eventstore.Client, cfg listener.Config) (*listener.Listener, error) {
		cfg.Store = s
		return listener.New(c, cfg, func(context.Context, eventstore.ResolvedEvent) error { return nil })
	})
}

// TxIDs is IDs for listener.New and listener.NewTx, with and without the leases of the store.
func TxIDs[T any](t *testing.T, s listener.TxStore[T]) {
	t.Helper()
	for _, s := range []listener.TxStore[T]{s, struct{ listener.TxStore[T] }{s}} {
		IDs(t, s)
		testIDs(t, s, func(c *eventstore.Client, cfg listener.Config) (*listener.Listener, error) {
			return listener.NewTx(c, cfg, s, func(context.Context, T, eventstore.ResolvedEvent) error { return nil })
		})
	}
}

func testIDs(t *testing.T, s listener.Store, build func(*eventstore.Client, listener.Config) (*listener.Listener, error)) {
	t.Helper()
	var clients [2]*eventstore.Client // of servers with different events
	for i := range clients {
		clients[i] = eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		_, err := clients[i].AppendOne(t.Context(), "s", eventstore.NoStream, eventstore.JSONEvent("written", i))
		require.NoError(t, err)
	}
	run := func(c *eventstore.Client) error {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		l, err := build(c, listener.Config{Name: "ids", Stream: "s", OnCaughtUp: func(context.Context) { cancel() }})
		require.NoError(t, err)
		return l.Run(ctx)
	}
	require.NoError(t, s.Save(t.Context(), "ids", eventstore.Start))
	require.NoError(t, run(clients[0]))
	require.NoError(t, run(clients[0]))
	require.ErrorIs(t, run(clients[1]), eventstore.ErrHistoryChanged)
	at, err := s.Load(t.Context(), "ids")
	require.NoError(t, err)
	require.Equal(t, eventstore.After(0), at)
	require.NoError(t, s.Save(t.Context(), "ids", at))
	require.NoError(t, run(clients[1]), "Save has removed the id")
}
