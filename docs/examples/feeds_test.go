package examples_test

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/listener"
)

// The code of how-to/feeds.md. The example examples/search runs a feed.

func _(
	ctx context.Context, client *eventstore.Client, accounts *eventsrc.View[AccountEvent, Account], index feed.Index[feed.Value[Account]],
) error {
	f, err := feed.New(client, feed.Config{
		Listener: listener.Config{
			Name:   "search",
			Stream: eventstore.AllStreams,
			Where:  eventstore.Category("account"),
			Store:  listener.StreamStore(client, "checkpoint-"),
		},
		Rate: 500, // documents per second
	}, feed.Values(accounts, nil), index)
	if err != nil {
		return err
	}
	return f.Run(ctx)
}

// The sources of the table.
var (
	_ = feed.Values[Account]
	_ = feed.Events(accountEvents)
)
