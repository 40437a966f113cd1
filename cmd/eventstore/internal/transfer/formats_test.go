package transfer_test

import (
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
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

// The IDs of fillers and of copied deletes are made with SHA-1, which FIPS mode forbids.
func TestTheIDsOfACopyInFIPSMode(t *testing.T) {
	if !testenv.InFIPSMode(t) {
		return
	}

	to, from := newSide(t, "23.10").overGRPC(), newSide(t, "4.1") // on the real clock, from which FIPS mode gets its entropy
	from.Add(slices.Repeat([]string{"a-1", "a-2", "a-3"}, 40)...) // enough for a pipeline, which derives the IDs of deletes
	from.PutMetadata("a-1", `{"$tb":1}`)
	for _, stream := range []string{"a-3", "a-2"} { // the server chooses the ID of the first delete
		_, err := from.Delete(t.Context(), stream, eventstore.Any)
		require.NoError(t, err)
	}
	run(t, job(to, from))

	var ids []string
	for e, err := range to.ReadAll(t.Context(), eventstore.Start) {
		require.NoError(t, err)
		ids = append(ids, e.Original().ID.String())
	}
	require.Contains(t, ids, "cdb4f57b-03ed-5a70-9a0b-4a55d04e2416", "the filler of a-1")
	require.Contains(t, ids, "42e2043a-49c6-5c45-8002-636f70696564", "the delete of a-2")
}
