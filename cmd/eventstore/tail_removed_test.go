package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/subscription"
)

func TestTailEndsAtRemovedEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		_, err := c.Append(t.Context(), "s", eventstore.Any, []eventstore.EventData{{Type: "a"}, {Type: "b"}, {Type: "c"}})
		require.NoError(t, err)
		require.NoError(t, c.TruncateBefore(t.Context(), "s", 2))

		follow := func(command tail) (lines int, err error) {
			command.Stream, command.Count, command.Follow = "s", 10, true
			if command.From != "" {
				command.from, err = parseOrigin(command.From)
				require.NoError(t, err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var out strings.Builder
			err = command.print(ctx, c, newPrinter(output{}, stdio{out: &out}, outputBuffer))
			return strings.Count(out.String(), "\n"), err
		}

		lines, err := follow(tail{From: "1"})
		require.ErrorIs(t, err, subscription.ErrTruncated)
		require.ErrorContains(t, err, "removed event 1; continue with --from 2, or pass --allow-truncated")
		require.Zero(t, lines)

		for _, command := range []tail{{}, {From: "start"}, {From: "1h"}, {From: "2"}, {From: "1", AllowTruncated: true}} {
			lines, err := follow(command)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Equal(t, 1, lines)
		}
	})
}
