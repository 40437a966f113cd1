package examples_test

import (
	"context"
	"sync"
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
	cfg := feed.Config{
		Listener: listener.Config{
			Name:   "search",
			Stream: eventstore.AllStreams,
			Where:  eventstore.Category("account"),
			Store:  listener.StreamStore(client, "checkpoint-"),
		},
	}
	f, err := feed.New(client, cfg, feed.Values(accounts, nil), index)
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

// generationsIndex keeps the accounts of each generation in memory.
type generationsIndex struct {
	mu       sync.Mutex
	live     int
	accounts map[int]map[string]Account
}

func (x *generationsIndex) Generations(context.Context) (live int, others []int, err error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for generation := range x.accounts {
		if generation != x.live {
			others = append(others, generation)
		}
	}
	return x.live, others, nil
}

func (x *generationsIndex) Create(_ context.Context, generation int) error {
	return x.change(func() { x.accounts[generation] = make(map[string]Account) })
}

func (x *generationsIndex) Write(_ context.Context, generation int, documents []feed.Value[Account]) error {
	return x.change(func() {
		for _, document := range documents {
			x.accounts[generation][document.Key] = document.Value
		}
	})
}

func (x *generationsIndex) Switch(_ context.Context, generation int) error {
	return x.change(func() { x.live = generation })
}

func (x *generationsIndex) Delete(_ context.Context, generation int) error {
	return x.change(func() { delete(x.accounts, generation) })
}

func (x *generationsIndex) change(do func()) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	do()
	return nil
}

func TestAnotherGenerationReplacesTheIndexOfAFeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		stream, accounts := openAccounts(client)
		_, err := stream.Save(t.Context(), "7", stream.Insert(Opened{Owner: "Zoë"}))
		require.NoError(t, err)

		index := &generationsIndex{accounts: make(map[int]map[string]Account)}
		cfg := feed.Config{Listener: listener.Config{
			Name: "search", Stream: eventstore.AllStreams, Where: eventstore.Category("account"), Store: listener.MemoryStore(),
		}}
		release := func() {
			f, err := feed.New(client, cfg, feed.Values(accounts, nil), index)
			require.NoError(t, err)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			require.NoError(t, f.Run(ctx))
		}
		release()
		require.Equal(t, 1, index.live)

		cfg.Generation = 2 // the default is 1
		cfg.Rate = 500     // optional: at most 500 documents per second
		release()
		require.Equal(t, 2, index.live)
		require.Equal(t, map[int]map[string]Account{2: {"7": {Owner: "Zoë"}}}, index.accounts)
	})
}
