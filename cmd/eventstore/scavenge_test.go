package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestScavengeCountsTheEventsOfTheActiveChunk(t *testing.T) {
	t.Parallel()
	to := connection{Connect: target(t)}
	require.NoError(t, to.check())
	require.NoError(t, to.withClient(t.Context(), stdio{}, func(c *eventstore.Client) error {
		write := func(stream string, count int) (first int64) {
			for i := range count {
				written, err := c.AppendOne(t.Context(), stream, eventstore.Any, eventstore.EventData{Type: "t"})
				require.NoError(t, err)
				if i == 0 {
					first = written.Position.Commit
				}
			}
			return first
		}
		write("old", 30)
		write("both", 20)
		secondChunk := write("both", 5)
		require.NoError(t, c.TruncateBefore(t.Context(), "old", 30))
		require.NoError(t, c.TruncateBefore(t.Context(), "both", 23))

		all, active, err := countRemovable(t.Context(), c, secondChunk)
		require.EqualValues(t, 29+23, all)
		require.EqualValues(t, 3, active)
		return err
	}))
}
