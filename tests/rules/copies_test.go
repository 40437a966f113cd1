package rules

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// The rule: a change that a handler makes to its event reaches no other call.
func TestAHandlerThatChangesItsEvent(t *testing.T) {
	for _, w := range ways {
		cell(t, "retried", w.name, func(t *testing.T, c *eventstore.Client) {
			var got seen
			h := func(ctx context.Context, e eventstore.ResolvedEvent) error {
				got.add(e)
				e.Event.Data[0]++
				e.Event.Number += 100
				e.Event.Stream = "changed"
				if len(got.all()) == 2 {
					return fail(ctx, e)
				}
				return nil
			}
			db := newDatabase()
			add(t, c, "order-1", 2)
			stop := start(t, w.new(t, c, listener.Config{Name: name, Stream: "order-1"}, db, h).Run)
			time.Sleep(time.Minute)
			add(t, c, "order-1", 1)
			time.Sleep(time.Minute)
			require.NoError(t, stop())

			require.Greater(t, len(got.all()), 3)
			require.Subset(t, []int64{0, 1, 2}, got.numbers())
			require.Subset(t, got.numbers(), []int64{0, 1, 2})
			for _, e := range got.all() {
				require.Equal(t, "order-1 {}", fmt.Sprint(e.Event.Stream, " ", string(e.Event.Data)))
			}
		})
	}
}
