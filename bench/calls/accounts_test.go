package calls

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

// The events of an account, and its value.
type (
	Deposited struct{ Cents int64 }
	Closed    struct{}
	Balance   struct{ Cents int64 }
)

var accountEvents = typed.NewRegistry[any](typed.JSON[Deposited]("deposited"), typed.JSON[Closed]("closed"))

func evolve(b Balance, e typed.Event[any]) Balance {
	if deposit, isDeposit := e.Value.(Deposited); isDeposit {
		b.Cents += deposit.Cents
	}
	return b
}

// newAccounts returns the view of a process that has just started. snapshots may be nil.
func newAccounts(storage eventsrc.Storage, snapshots eventsrc.SnapshotStorage) *eventsrc.View[any, Balance] {
	stream := eventsrc.NewStream(storage, "account", accountEvents)
	return eventsrc.NewView(stream, eventsrc.ViewConfig[any, Balance]{Evolve: evolve, Snapshots: snapshots})
}

func deposit(ctx context.Context, accounts *eventsrc.View[any, Balance], key string) error {
	_, err := accounts.Update(ctx, key, func(Balance) ([]any, error) { return []any{Deposited{1}}, nil })
	return err
}

// seed appends deposits of one cent to an account.
func seed(b *testing.B, client *eventstore.Client, key string, events int) {
	b.Helper()
	for part := range slices.Chunk(slices.Repeat([]any{Deposited{1}}, events), 1000) {
		_, err := client.Append(b.Context(), "account-"+key, eventstore.Any, accountEvents.Encode(part...))
		require.NoError(b, err)
	}
}

// startServer starts the embedded server in this process. The result connects a new client to it.
func startServer(b *testing.B, roundTrip time.Duration) func() *eventstore.Client {
	b.Helper()
	s, err := server.Start(server.Config{})
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, s.Close()) })

	opts := []eventstore.Option{eventstore.WithCredentials("admin", "changeit")}
	if roundTrip > 0 {
		opts = append(opts, eventstore.WithDialer(faultnet.Distance{Inner: faultnet.TCP{}, RoundTrip: roundTrip}.Dial))
	}
	return func() *eventstore.Client {
		client, err := eventstore.Connect(b.Context(), s.URL(), opts...)
		require.NoError(b, err)
		b.Cleanup(func() { require.NoError(b, client.Close()) })
		return client
	}
}
