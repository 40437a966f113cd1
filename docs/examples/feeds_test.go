package examples_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/listener"
)

// The code of how-to/other-databases.md.

func feedAccounts(
	ctx context.Context, client *eventstore.Client, accounts *eventsrc.View[AccountEvent, Account], index feed.Index[feed.Value[Account]],
) error {
	f, err := feed.New(client, feed.Config{
		Listener: listener.Config{
			Name:   "search",
			Stream: eventstore.AllStreams,
			Where:  eventstore.Category("account"),
			Store:  listener.StreamStore(client, "checkpoint-"),
		},
	}, feed.Values(accounts, nil), index)
	if err != nil {
		return err
	}
	return f.Run(ctx)
}

// accountIndex is an index whose first generation is already live, so a feed calls only the two methods below.
type accountIndex struct {
	feed.Index[feed.Value[Account]]
	accounts map[string]Account
}

func (accountIndex) Generations(context.Context) (live int, others []int, err error) {
	return 1, nil, nil
}

func (x accountIndex) Write(_ context.Context, _ int, documents []feed.Value[Account]) error {
	for _, document := range documents {
		x.accounts[document.Key] = document.Value
	}
	return nil
}

func TestAFeedSendsTheStateOfEachAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		stream, accounts := openAccounts(client)
		_, err := stream.Save(t.Context(), "7", stream.Insert(Opened{Owner: "Zoë"}, Deposited{Cents: 500}))
		require.NoError(t, err)

		index := accountIndex{accounts: make(map[string]Account)}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		require.NoError(t, feedAccounts(ctx, client, accounts, index))
		require.Equal(t, map[string]Account{"7": {Owner: "Zoë", Cents: 500}}, index.accounts)
	})
}
