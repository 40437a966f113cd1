package main

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/slowleader"
)

func TestTheImporterSeesTheEventThatHasJustRecreatedAStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := importer{client: slowleader.Run(t).Client(t), service: "bank"}
		slowleader.Deleted(t, i.client, "bank-7")
		_, err := i.client.AppendOne(t.Context(), "bank-7", eventstore.NoStream, eventstore.EventData{Type: "not-from-the-journal"})
		require.NoError(t, err)
		_, err = i.tail(t.Context(), row{id: "7", revision: 5})
		require.ErrorContains(t, err, "has events that differ from the journal")
	})
}
