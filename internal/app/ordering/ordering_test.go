package ordering_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

func TestBeforeAndAfter(t *testing.T) {
	ascending := []eventstore.Checkpoint{eventstore.Start, eventstore.At(1), eventstore.After(1), eventstore.At(2), eventstore.End}
	for i, a := range ascending {
		for j, b := range ascending {
			require.Equal(t, i < j, ordering.Before(a, b), "%v, %v", a, b)
			require.Equal(t, i > j, ordering.After(a, b), "%v, %v", a, b)
		}
	}
	number, position := eventstore.At(1), eventstore.AtPosition(eventstore.Position{Commit: 7})
	require.False(t, ordering.Before(number, position))
	require.False(t, ordering.After(number, position))
}

func TestNextNumber(t *testing.T) {
	for from, want := range map[eventstore.Checkpoint]int64{
		eventstore.Start: 0, eventstore.End: 0, eventstore.At(0): 0, eventstore.After(0): 1, eventstore.At(7): 7, eventstore.After(7): 8,
		eventstore.AfterPosition(eventstore.Position{Commit: 7}): 0,
	} {
		require.Equal(t, want, ordering.NextNumber(from), from.String())
	}
}
