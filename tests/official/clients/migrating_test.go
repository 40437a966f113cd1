package clients

import (
	"context"
	"errors"
	"testing"

	"github.com/kurrent-io/KurrentDB-Client-Go/kurrentdb"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/subscription"
)

// followOrders is the code with the official client that the example in docs/how-to/migrate.md replaces.
func followOrders(ctx context.Context, client *kurrentdb.Client, commit, prepare uint64, handle func(*kurrentdb.RecordedEvent) error) error {
	sub, err := client.SubscribeToAll(ctx, kurrentdb.SubscribeToAllOptions{
		From:   kurrentdb.Position{Commit: commit, Prepare: prepare},
		Filter: &kurrentdb.SubscriptionFilter{Type: kurrentdb.StreamFilterType, Prefixes: []string{"order-"}},
	})
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }()
	for {
		switch m := sub.Recv(); {
		case m.SubscriptionDropped != nil:
			return m.SubscriptionDropped.Error // the caller subscribes again
		case m.EventAppeared != nil:
			if err := handle(m.EventAppeared.OriginalEvent()); err != nil {
				return err
			}
		}
	}
}

// The table of checkpoints in docs/how-to/migrate.md: from the same number or position, both clients begin with the same event.
func TestCheckpointsOfTheOfficialClientCarryOver(t *testing.T) {
	ctx := t.Context()
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.NoAuth())
	official := connect(t, srv.GRPCURL())
	_, err := official.AppendToStream(ctx, "order-7", kurrentdb.AppendToStreamOptions{},
		kurrentdb.EventData{EventType: "placed"}, kurrentdb.EventData{EventType: "paid"}, kurrentdb.EventData{EventType: "sent"})
	require.NoError(t, err)
	first := func(events *kurrentdb.ReadStream, err error) *kurrentdb.RecordedEvent {
		require.NoError(t, err)
		defer events.Close()
		e, err := events.Recv()
		require.NoError(t, err)
		return e.OriginalEvent()
	}

	paid := first(official.ReadStream(ctx, "order-7", kurrentdb.ReadStreamOptions{From: kurrentdb.Revision(1)}, 1))
	require.Equal(t, "paid", paid.EventType)
	require.Equal(t, "paid", first(official.ReadAll(ctx, kurrentdb.ReadAllOptions{From: paid.Position}, 1)).EventType)
	backward := kurrentdb.ReadAllOptions{From: paid.Position, Direction: kurrentdb.Backwards}
	require.Equal(t, "placed", first(official.ReadAll(ctx, backward, 1)).EventType)
	sub, err := official.SubscribeToStream(ctx, "order-7", kurrentdb.SubscribeToStreamOptions{From: kurrentdb.Revision(1)})
	require.NoError(t, err)
	require.Equal(t, "sent", sub.Recv().EventAppeared.Event.EventType)
	require.NoError(t, sub.Close())
	enough := errors.New("one event is enough")
	require.ErrorIs(t, followOrders(ctx, official, paid.Position.Commit, paid.Position.Prepare, func(e *kurrentdb.RecordedEvent) error {
		require.Equal(t, "sent", e.EventType)
		return enough
	}), enough)
	_, err = official.GetStreamMetadata(ctx, "order-7", kurrentdb.ReadStreamOptions{})
	require.ErrorContains(t, err, "not found", "the page says that missing metadata are an error")

	position := eventstore.Position{Commit: int64(paid.Position.Commit), Prepare: int64(paid.Position.Prepare)}
	for _, target := range []string{srv.URL(), srv.GRPCURL()} {
		client, err := eventstore.Connect(ctx, target)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, client.Close()) })
		read := func(stream string, from eventstore.Checkpoint, opts ...eventstore.ReadOption) string {
			page, err := client.ReadPage(ctx, stream, from, 1, opts...)
			require.NoError(t, err)
			require.Len(t, page.Events, 1)
			return page.Events[0].Event.Type
		}
		follow := func(stream string, from eventstore.Checkpoint) string {
			sub, err := subscription.Open(ctx, client, subscription.Config{Stream: stream, From: from})
			require.NoError(t, err)
			defer func() { require.NoError(t, sub.Close()) }()
			e, err := sub.Recv(ctx)
			require.NoError(t, err)
			return e.Event.Type
		}
		require.Equal(t, "paid", read("order-7", eventstore.At(1)), target)
		require.Equal(t, "paid", read(eventstore.AllStreams, eventstore.AtPosition(position)), target)
		require.Equal(t, "placed", read(eventstore.AllStreams, eventstore.AfterPosition(position), eventstore.Backward()), target)
		require.Equal(t, "sent", follow("order-7", eventstore.After(1)), target)
		require.Equal(t, "sent", follow(eventstore.AllStreams, eventstore.AfterPosition(position)), target)
	}
}
