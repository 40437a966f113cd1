package listener_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

func TestABatchHandlerThatChangesItsSliceLosesNoEvent(t *testing.T) {
	for name, change := range map[string]func([]eventstore.ResolvedEvent){
		"sort": slices.Reverse[[]eventstore.ResolvedEvent],
		"filter": func(batch []eventstore.ResolvedEvent) {
			_ = slices.DeleteFunc(batch, func(e eventstore.ResolvedEvent) bool { return e.Event.Number == 0 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 4)
				var got batches
				isFixed := false
				handle := func(ctx context.Context, batch []eventstore.ResolvedEvent) error {
					defer change(batch)
					if !isFixed && slices.Contains(numbers(batch), 1) {
						return errors.New("a bug")
					}
					return got.handle(ctx, batch)
				}
				l, err := listener.NewBatch(c, listener.Config{Stream: "s"}, handle)
				require.NoError(t, err)

				require.NoError(t, runDuring(t, l, time.Minute))
				require.Equal(t, eventstore.After(0), l.Status().Checkpoint)

				isFixed = true
				require.NoError(t, runDuring(t, l, time.Minute))
				require.Equal(t, eventstore.After(3), l.Status().Checkpoint)
				got.want(t, 4)
			})
		})
	}
}
