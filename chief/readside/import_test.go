package readside_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/readside"
)

// The tests of the command chief import have the other cases.
func TestImport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, cfg := run(t).Client(t), readside.Config{Service: "bank", Shards: 1}
		events(t, client, 2, "ann")
		handled, err := client.LastEvent(t.Context(), eventstore.AllStreams)
		require.NoError(t, err)
		events(t, client, 1, "ann")
		_, err = readside.Import(t.Context(), client, cfg, map[string][]readside.ImportedShard{"accounts": {{}, {}}})
		require.ErrorIs(t, err, eventstore.ErrArgument)
		unchanged, err := readside.Import(t.Context(), client, cfg, map[string][]readside.ImportedShard{"accounts": {{From: handled.Checkpoint()}}})
		require.NoError(t, err)
		require.Empty(t, unchanged)

		var got received
		cfg.Sides = []readside.Side{{ID: "accounts", Handler: got.handle, StartPaused: true}} // the read side is not new
		start(t, client, cfg)
		got.until(t, "ann", 3)
		unchanged, err = readside.Import(t.Context(), client, cfg, map[string][]readside.ImportedShard{"accounts": {{Paused: true}}})
		require.NoError(t, err)
		require.Equal(t, []string{"accounts"}, unchanged)
		events(t, client, 1, "ann")
		got.until(t, "ann", 3, 4)
	})
}
