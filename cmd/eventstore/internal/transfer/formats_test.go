package transfer_test

import (
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// The id of metadata that an earlier version has copied, and the type of its fillers. These strings never change.
func TestStoredDataOfEarlierVersions(t *testing.T) {
	const id, filler = "11111111-1111-4111-9111-636f70696564", "$filler"
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "a-1")
		from.PutMetadata("a-1", `{"$tb":1}`)
		run(t, job(to, from))
		written, err := to.LastEvent(t.Context(), "$$a-1")
		require.NoError(t, err)
		require.Equal(t, id[24:], written.Event.ID.String()[24:])
		fillers, err := to.ReadPage(t.Context(), eventstore.AllStreams, eventstore.Start, 10, eventstore.StreamPrefix("a-1"))
		require.NoError(t, err)
		require.NotEmpty(t, fillers.Events)
		require.Equal(t, filler, fillers.Events[0].Event.Type)

		to.Must(to.AppendOne(t.Context(), "$$a-1", eventstore.Any, eventstore.EventData{
			ID: uuid.MustParse(id), Type: "$metadata", JSON: true, Data: []byte(`{"$tb":1,"$maxCount":5}`),
		}))
		from.PutMetadata("a-1", `{"$tb":1,"$maxCount":7}`)
		run(t, job(to, from))
		require.Equal(t, from.Shown("a-1"), to.Shown("a-1"), "a run replaces only metadata with the mark")
	})
}
