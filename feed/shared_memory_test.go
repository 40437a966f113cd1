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
