package goversions

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// On Go 1.27, earlier releases computed other checksums for a state with a json.RawMessage. These strings never change.
func TestSnapshotsOfEarlierReleasesReplaceDeletedEvents(t *testing.T) {
	ctx, client := t.Context(), start(t, t.TempDir()).client
	write := func(stream, data string) {
		t.Helper()
		_, err := client.AppendOne(ctx, stream, eventstore.Any, eventstore.JSONEvent("snapshot", json.RawMessage(data)))
		require.NoError(t, err)
	}
	// truncated writes two events, deletes the first, and returns the ID of the second.
	truncated := func(stream string) string {
		t.Helper()
		both := events.Encode(sample, sample)
		both[1].ID = uuid.New()
		_, err := client.Append(ctx, stream, eventstore.NoStream, both)
		require.NoError(t, err)
		require.NoError(t, client.TruncateBefore(ctx, stream, 1))
		return both[1].ID.String()
	}
	want := []json.RawMessage{[]byte("7")}
	keep := func(state []json.RawMessage, _ typed.Event[any]) []json.RawMessage { return state }

	write("sums-1", `{"event":1,"id":"`+truncated("lot-1")+`","state":[7],"version":{"state":"c1f37d28","events":"0"}}`)
	folded, err := atomicstore.NewFolded(client, atomicstore.FoldedConfig[any, []json.RawMessage]{
		Config: atomicstore.Config[any]{Category: "lot", Events: events, Timeout: time.Minute}, Fold: keep, Snapshots: "sums",
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, folded.Close()) })
	state, err := folded.State(ctx, "1")
	require.NoError(t, err)
	require.Equal(t, want, state)

	view := eventsrc.NewView(eventsrc.NewStream(eventsrc.On(client), "bank", events), eventsrc.ViewConfig[any, []json.RawMessage]{
		Name: "raw", Evolve: keep, Snapshots: eventsrc.SnapshotsOn(client),
	})
	for kind, version := range map[string]string{"epoch": "0.9968e369", "snapshot": "0.9968e369.2c2fbaee.0"} {
		id := truncated("bank-" + kind)
		write("bank_raw_"+kind+"-"+kind, `{"version":"`+version+`","sequence":1,"event":"`+id+`","values":{"":{"value":[7],"sequence":1}}}`)
		now, err := view.Get(ctx, kind)
		require.NoError(t, err, kind)
		require.Equal(t, want, now.Value, kind)
	}
}
