package examples_test

import (
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// The claims of reference/limits.md.

func TestTheLargestEventOverGRPC(t *testing.T) {
	const stream, limit, encoding = "scan-7", 16<<20 - 10_000, 167
	require.Contains(t, unindented(page(t, "reference/limits.md")), "80 to 167 bytes")

	client, err := eventstore.Connect(t.Context(), eventstoretest.Run(t, eventstoretest.Dev()).GRPCURL())
	require.NoError(t, err)
	defer client.Close()

	// The encoding is longest for binary data, a short type, large metadata, and an ID whose halves are negative.
	event := eventstore.EventData{ID: uuid.Max, Type: "x", Metadata: make([]byte, 2<<20)}
	room := limit - encoding - len(stream) - 2*len(event.Type) - len(event.Metadata)

	event.Data = make([]byte, room+1)
	_, err = client.AppendOne(t.Context(), stream, eventstore.NoStream, event)
	require.ErrorIs(t, err, eventstore.ErrTooLarge)

	event.Data = event.Data[:room]
	_, err = client.AppendOne(t.Context(), stream, eventstore.NoStream, event)
	require.NoError(t, err)
}
