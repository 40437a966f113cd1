package feed_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/listener"
)

// runForAMinute runs a feed for a minute.
func runForAMinute(t *testing.T, f *feed.Feed) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, f.Run(ctx))
}

func TestASourceMayFilterItsBatch(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		write(t, c, 3)
		source := func(ctx context.Context, events []eventstore.ResolvedEvent) ([]document, error) {
			return numbers(ctx, slices.DeleteFunc(events, func(e eventstore.ResolvedEvent) bool { return e.Event.Number == 2 }))
		}
		f, err := feed.New(c, p.config(1), source, p)
		require.NoError(t, err)

		runForAMinute(t, f)
		p.want(t, 1, 2)
	})
}

func TestAFeedDoesNotKeepTheOptionsOfItsCaller(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		write(t, c, 3)
		cfg := p.config(1)
		cfg.Listener.CallOptions = []eventstore.CallOption{eventstore.RequireLeader(true)}
		f, err := feed.New(c, cfg, numbers, p)
		require.NoError(t, err)
		cfg.Listener.CallOptions[0] = eventstore.AsToken("of another user")

		runForAMinute(t, f)
		p.want(t, 1, 3)
	})
}

// listedIndex returns its own list of the generations that are not live.
type listedIndex struct {
	*process
	others []int
}

func (x *listedIndex) Generations(context.Context) (live int, others []int, err error) {
	return 0, x.others, nil
}

func (x *listedIndex) Delete(_ context.Context, generation int) error {
	x.others = slices.DeleteFunc(x.others, func(other int) bool { return other == generation })
	return nil
}

func TestAnIndexMayReturnItsOwnListOfGenerations(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		index := &listedIndex{process: p, others: []int{2, 3, 4}}
		f, err := feed.New(c, p.config(1), numbers, index)
		require.NoError(t, err)

		runForAMinute(t, f)
		require.Empty(t, index.others)
	})
}
