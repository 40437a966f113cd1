package examples_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
)

// The examples of categories and indexes in reference/reads.md and reference/subscriptions.md.

func followAccounts(ctx context.Context, client *eventstore.Client, store listener.Store, handle listener.Handler) error {
	l, err := listener.New(client, listener.Config{
		Name:   "balances",
		Stream: eventstore.AllStreams,
		Where:  eventstore.Category("account"),
		Store:  store,
	}, handle)
	if err != nil {
		return err
	}
	return l.Run(ctx)
}

// convertCheckpoint finds the last event that a listener on $ce-account has handled, and saves its position in $all
// under a new name.
func convertCheckpoint(ctx context.Context, client *eventstore.Client, store listener.Store) error {
	old, err := store.Load(ctx, "balances")
	if err != nil {
		return err
	}
	number, _ := old.Number()
	last, err := client.ReadEvent(ctx, "$ce-account", eventstore.At(number))
	if err != nil {
		return err
	}
	for e, err := range client.ReadAll(ctx, eventstore.End, eventstore.Backward(), eventstore.Category("account")) {
		if err != nil {
			return err
		}
		if last.Event != nil && e.Event.ID == last.Event.ID {
			return store.Save(ctx, "balances-by-position", e.Checkpoint())
		}
	}
	return errors.New("the last handled event is deleted or is a system event: convert an earlier one, or rebuild")
}

func TestACategoryHasOnlyItsOwnEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections()).Client(t)
		for _, stream := range []string{"account-1", "accounts-1", "account", "account-eu-2"} {
			appendTypes(t, client, stream, "opened")
		}

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		var streams []string
		require.NoError(t, followAccounts(ctx, client, listener.MemoryStore(), func(_ context.Context, e eventstore.ResolvedEvent) error {
			streams = append(streams, e.Event.Stream)
			return nil
		}))
		require.Equal(t, []string{"account-1", "account-eu-2"}, streams)
	})
}

func TestACheckpointOfACategoryStreamIsConverted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, store := t.Context(), listener.MemoryStore()
		client := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections()).Client(t)
		for _, stream := range []string{"account-1", "other-1", "account-2", "account-3"} {
			_, err := client.AppendOne(ctx, stream, eventstore.NoStream, eventstore.JSONEvent("opened", nil))
			require.NoError(t, err)
		}
		time.Sleep(time.Second) // for the projection
		require.NoError(t, store.Save(ctx, "balances", eventstore.After(1)))
		require.NoError(t, convertCheckpoint(ctx, client, store))
		at, err := store.Load(ctx, "balances-by-position")
		require.NoError(t, err)
		var left []string
		for e, err := range client.ReadAll(ctx, at, eventstore.Category("account")) {
			require.NoError(t, err)
			left = append(left, e.Event.Stream)
		}
		require.Equal(t, []string{"account-3"}, left)
	})
}

func printIndexOfOpened(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadAll(ctx, eventstore.Start, eventstore.StreamPrefix("$idx-et-opened")) {
		if err != nil {
			return err
		}
		fmt.Println(e.Event.Stream)
	}
	return nil
}

func TestAnIndexThatIsBehind(t *testing.T) {
	ctx := t.Context()
	srv := eventstoretest.Run(t, eventstoretest.WithServer(server.Config{Dialect: server.Dialect261()}))
	client, err := eventstore.Connect(ctx, srv.GRPCURL())
	require.NoError(t, err)
	defer client.Close()
	opened := eventstore.StreamPrefix("$idx-et-opened")

	release := srv.HoldIndexes()
	_, err = client.AppendOne(ctx, "account-7", eventstore.NoStream, eventstore.JSONEvent("opened", nil))
	require.NoError(t, err)
	_, err = client.LastEvent(ctx, eventstore.AllStreams, opened)
	require.ErrorIs(t, err, eventstore.ErrEventNotFound)

	release()
	_, err = client.LastEvent(ctx, eventstore.AllStreams, opened)
	require.NoError(t, err)
	require.Equal(t, "account-7\n", standardOutputOf(t, func() { require.NoError(t, printIndexOfOpened(ctx, client)) }))
}
