package main

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

// The repeat has generated another key, so only the categories in the receipt show that it is the same request.
func TestARepeatedCreation(t *testing.T) {
	samples.Each(t, root, "creation", func(t *testing.T, folder string, _ []samples.Checkpoint) {
		storage := eventsrc.Memory()
		for line := range strings.Lines(read(t, filepath.Join(folder, eventsFile))) {
			var e eventLine
			require.NoError(t, json.Unmarshal([]byte(line), &e))
			event := eventstore.EventData{ID: e.ID, Type: e.Type, JSON: true, Data: []byte(e.Data), Metadata: []byte(e.Metadata)}
			_, err := storage.Append(t.Context(), e.Stream, eventstore.NoStream, []eventstore.EventData{event})
			require.NoError(t, err)
		}
		result, err := openAccount(t.Context(), storage, "2")
		require.NoError(t, err)
		require.Equal(t, eventsrc.TxResult{Tokens: []eventsrc.Token{{Stream: "account-1"}}, Repeated: true}, result)
	})
}
