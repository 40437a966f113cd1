package listener_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/slowleader"
	"github.com/goeventstore/eventstore/listener"
)

func TestAStreamStoreFindsTheCheckpointThatRecreatedItsStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := slowleader.Run(t).Client(t)
		slowleader.Deleted(t, client, "checkpoint-mail")
		store := listener.StreamStore(client, "checkpoint-")
		require.NoError(t, store.Save(t.Context(), "mail", eventstore.At(5)))
		at, err := store.Load(t.Context(), "mail")
		require.NoError(t, err)
		require.Equal(t, eventstore.At(5), at)
	})
}
