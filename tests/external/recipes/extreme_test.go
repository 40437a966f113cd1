package recipes

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

func TestTwoReplicasContinueAtTheNumberOfAnExtremeListener(t *testing.T) {
	f := newFixture(t)
	client, db := f.client, f.db
	f.exec(t, lastEventsTable+"CREATE TABLE people (id text)")
	for _, id := range []string{"a", "b", "c"} {
		_, err := client.AppendOne(t.Context(), "person-"+id, eventstore.Any, eventstore.JSONEvent("created", id))
		require.NoError(t, err)
	}
	for row, want := range map[string]string{"'other', 1": "abc", "'people', -1": "abc", "'people', 0": "bc"} {
		f.exec(t, "TRUNCATE listeners, people; INSERT INTO listeners VALUES ("+row+")")
		ctx, stop := context.WithCancel(t.Context())
		var replicas, waits sync.WaitGroup
		for range 2 {
			l, err := listener.NewTx(client, listener.Config{Name: "people", Stream: "$ce-person"}, lastEvents{db}, processPush)
			require.NoError(t, err)
			replicas.Go(func() {
				defer stop()
				assert.NoError(t, l.Run(ctx))
			})
			waits.Go(func() { assert.NoError(t, l.WaitFor(ctx, "person-c", 0)) })
		}
		waits.Wait()
		stop()
		replicas.Wait()
		var got string
		const query = "SELECT string_agg(id, '' ORDER BY id) || (SELECT last_event FROM listeners WHERE name = 'people') FROM people"
		require.NoError(t, db.QueryRowContext(t.Context(), query).Scan(&got))
		require.Equal(t, want+"2", got, row)
	}

	var held eventstore.Checkpoint
	require.NoError(t, held.UnmarshalText([]byte("after 5 held 17")))
	for _, at := range []eventstore.Checkpoint{held, eventstore.AfterPosition(eventstore.Position{Commit: 5, Prepare: 5})} {
		require.ErrorIs(t, lastEvents{db}.Save(t.Context(), "people", at), eventstore.ErrArgument)
	}
}

func TestTheListenerFromExtremeIgnoresADeletedStream(t *testing.T) {
	f := newFixture(t)
	f.exec(t, lastEventsTable+"CREATE TABLE people (id text)")
	_, err := f.client.AppendOne(t.Context(), "person-ann", eventstore.NoStream, eventstore.JSONEvent("created", "ann"))
	require.NoError(t, err)
	_, err = f.client.Delete(t.Context(), "person-ann", eventstore.Any)
	require.NoError(t, err)
	_, err = f.client.AppendOne(t.Context(), "person-zoë", eventstore.NoStream, eventstore.JSONEvent("created", "zoë"))
	require.NoError(t, err)

	l, err := listener.NewTx(f.client, listener.Config{Name: "people", Stream: "$ce-person"}, lastEvents{f.db}, processPush)
	require.NoError(t, err)
	ctx, stop := context.WithTimeout(t.Context(), 30*time.Second)
	var replica sync.WaitGroup
	defer replica.Wait()
	defer stop()
	replica.Go(func() { assert.NoError(t, l.Run(ctx)) })
	require.NoError(t, l.WaitFor(ctx, "person-zoë", 0))

	var got string
	require.NoError(t, f.db.QueryRowContext(ctx, "SELECT string_agg(id, ',') FROM people").Scan(&got))
	require.Equal(t, "zoë", got)
}
