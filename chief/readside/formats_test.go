package readside_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/readside"
)

// These events are in the first formats. Programs must always be able to read them: shard 3 is paused, the read side begins
// after the second event, and shard 5 has a checkpoint after the third.
const (
	agreed = `{"format":1,"shards":16,"generation":2,"sides":{"accounts":{"from":"after C:%[1]d/P:%[1]d","shards":{"3":{"paused":true}}}}}`
	saved  = `{"at":"after C:%[1]d/P:%[1]d"}`
)

func TestStoredFormats(t *testing.T) {
	client := run(t).Client(t)
	paused, first, other := "c", "e", "a" // in the shards 3, 5 and 1
	require.Equal(t, []int{3, 5, 1}, []int{readside.ShardOf(paused, 16), readside.ShardOf(first, 16), readside.ShardOf(other, 16)})
	var positions []int64
	for range 3 {
		events(t, client, 1, paused, first, other)
		last, err := client.LastEvent(t.Context(), eventstore.AllStreams)
		require.NoError(t, err)
		positions = append(positions, last.Position.Commit)
	}
	for stream, data := range map[string]string{
		"bank~readsides": fmt.Sprintf(agreed, positions[1]), "bank~readside~accounts~2~5": fmt.Sprintf(saved, positions[2]),
	} {
		_, err := client.AppendOne(t.Context(), stream, eventstore.NoStream, eventstore.EventData{Type: "stored", JSON: true, Data: []byte(data)})
		require.NoError(t, err)
	}
	var got received
	p := start(t, client, readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
	got.until(t, other, 3)
	events(t, client, 1, first)
	got.until(t, first, 4)
	require.Empty(t, got.of(paused))
	require.Equal(t, chiefpb.Shard_STATE_PAUSED, p.shardOf(t, paused).GetState())
}

// The checkpoint has the id of an event that the server does not have. The shard must not continue there.
func TestACheckpointWithAnID(t *testing.T) {
	const withID = `{"at":"after C:%[1]d/P:%[1]d","id":"after C:%[1]d/P:%[1]d,at C:%[1]d/P:%[1]d,0b1c2d3e-0000-4000-8000-00000000000a"}`
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		events(t, client, 1, "ann")
		last, err := client.LastEvent(t.Context(), eventstore.AllStreams)
		require.NoError(t, err)
		for stream, data := range map[string]string{
			"bank~readsides":             `{"format":1,"shards":1,"generation":2,"sides":{"accounts":{"from":"start"}}}`,
			"bank~readside~accounts~2~0": fmt.Sprintf(withID, last.Position.Commit),
		} {
			_, err := client.AppendOne(t.Context(), stream, eventstore.NoStream, eventstore.EventData{Type: "stored", JSON: true, Data: []byte(data)})
			require.NoError(t, err)
		}
		events(t, client, 1, "ann")
		var got received
		p := start(t, client, readside.Config{Shards: 1, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		time.Sleep(10 * time.Second)
		require.Empty(t, got.of("ann"))
		list, err := p.List(t.Context(), "accounts")
		require.NoError(t, err)
		require.Contains(t, list[0].String(), eventstore.ErrHistoryChanged.Error())
	})
}
