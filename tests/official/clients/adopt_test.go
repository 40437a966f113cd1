package clients

import (
	"context"
	"testing"
	"time"

	"github.com/kurrent-io/KurrentDB-Client-Go/kurrentdb"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// The table of positions in docs/appendix/adopt.md: a listener continues after the last event that an
// official subscription has handled, while the official client goes on writing.
func TestAListenerTakesOverFromAnOfficialSubscription(t *testing.T) {
	for _, stream := range []string{eventstore.AllStreams, "$ce-account", "account-7"} {
		t.Run(stream, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.NoAuth(), eventstoretest.Projections())
			official := connect(t, srv.GRPCURL())
			write := func(stream, eventType string) *kurrentdb.WriteResult {
				written, err := official.AppendToStream(ctx, stream, kurrentdb.AppendToStreamOptions{}, kurrentdb.EventData{EventType: eventType})
				require.NoError(t, err)
				return written
			}
			write("account-1", "opened") // so that links and their targets have different numbers
			write("account-7", "handled")
			write("account-7", "waiting")

			cfg := listener.Config{Name: "balances", Stream: stream, Store: listener.MemoryStore()}
			last := followUpTo(ctx, t, official, stream, "handled")
			at := eventstore.ExpectedVersion(last.EventNumber).Next()
			if stream == eventstore.AllStreams {
				cfg.Where = eventstore.Category("account")
				at = eventstore.AfterPosition(eventstore.Position{Commit: int64(last.Position.Commit), Prepare: int64(last.Position.Prepare)})
			}
			require.NoError(t, cfg.Store.Save(ctx, cfg.Name, at))

			client, err := eventstore.Connect(ctx, srv.GRPCURL())
			require.NoError(t, err)
			defer func() { require.NoError(t, client.Close()) }()
			var got []string
			l, err := listener.New(client, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
				got = append(got, e.Event.Type)
				return nil
			})
			require.NoError(t, err)
			ended := make(chan error, 1)
			go func() { ended <- l.Run(ctx) }()
			require.NoError(t, l.WaitFor(ctx, "account-7", int64(write("account-7", "new").NextExpectedVersion)))
			cancel()
			require.NoError(t, <-ended)
			require.Equal(t, []string{"waiting", "new"}, got)
		})
	}
}

// followUpTo subscribes until it gets an event of a type, and returns that event or the link to it.
func followUpTo(ctx context.Context, t *testing.T, client *kurrentdb.Client, stream, eventType string) *kurrentdb.RecordedEvent {
	t.Helper()
	var sub *kurrentdb.Subscription
	var err error
	if stream == eventstore.AllStreams {
		sub, err = client.SubscribeToAll(ctx, kurrentdb.SubscribeToAllOptions{From: kurrentdb.Start{}})
	} else {
		sub, err = client.SubscribeToStream(ctx, stream, kurrentdb.SubscribeToStreamOptions{From: kurrentdb.Start{}, ResolveLinkTos: true})
	}
	require.NoError(t, err)
	defer func() { require.NoError(t, sub.Close()) }()
	for {
		m := sub.Recv()
		require.Nil(t, m.SubscriptionDropped)
		if m.EventAppeared != nil && m.EventAppeared.Event.EventType == eventType {
			return m.EventAppeared.OriginalEvent()
		}
	}
}
