package examples_test

import (
	"testing"
	"uuid"

	googleuuid "github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// The code of reference/appends.md, "Event IDs".

func TestAnIDOfTheStandardLibraryConverts(t *testing.T) {
	ctx, client := t.Context(), eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)

	id := uuid.NewV7() // import "uuid"
	event := eventstore.JSONEvent("deposited", Change{Amount: 100})
	event.ID = [16]byte(id)

	_, err := client.AppendOne(ctx, "account-7", eventstore.NoStream, event)
	require.NoError(t, err)
	e, err := client.LastEvent(ctx, "account-7")
	require.NoError(t, err)
	require.Equal(t, id, uuid.UUID(e.Event.ID))
	require.Equal(t, googleuuid.UUID(id), e.Event.ID)
	require.Equal(t, id.String(), e.Event.ID.String())
}
