package examples_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// The code of programs/move-data.md.

func saveTranslation(ctx context.Context, store listener.Store, name string) error {
	var at eventstore.Checkpoint
	if err := at.UnmarshalText([]byte("after C:60112/P:60112")); err != nil {
		return err
	}
	return store.Save(ctx, name, at)
}

func TestATranslationReplacesALaterCheckpoint(t *testing.T) {
	store := listener.StreamStore(eventstoretest.Run(t, eventstoretest.Dev()).Client(t), "checkpoint-")
	require.NoError(t, store.Save(t.Context(), "balances", eventstore.AfterPosition(eventstore.Position{Commit: 81250, Prepare: 81250})))

	require.NoError(t, saveTranslation(t.Context(), store, "balances"))
	at, err := store.Load(t.Context(), "balances")
	require.NoError(t, err)
	require.Equal(t, eventstore.AfterPosition(eventstore.Position{Commit: 60112, Prepare: 60112}), at)
}
