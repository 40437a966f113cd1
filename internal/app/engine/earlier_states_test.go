package engine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

type largeState struct {
	Entry
	data []byte
}

func TestEarlierStatesCountTowardTheLimitOfTheCache(t *testing.T) {
	const length, stateBytes = 4096, 10_000
	stateAt := func(last int64) *largeState {
		return &largeState{Entry: Entry{Watermark: Watermark{Last: last}}, data: make([]byte, stateBytes)}
	}

	c := Cache[*largeState]{MaxBytes: 40 * stateBytes, Weight: func(*largeState) int { return 0 }}
	for key := range 38 {
		c.Replace(string(rune('A'+key)), nil, stateAt(0))
	}
	c.Replace("repeated", nil, stateAt(length-1))
	require.Len(t, c.Keys(), 39)

	require.Zero(t, c.nextSpacing("repeated"), "the first repeat")
	spacing := c.nextSpacing("repeated")
	require.EqualValues(t, 64, spacing)

	var passed []*largeState
	for last := spacing - 1; last < length; last += spacing {
		passed = append(passed, stateAt(last))
	}
	c.addRepeat("repeated", stateAt(7), passed)

	require.EqualValues(t, 512, c.nextSpacing("repeated"), "eight states fit into a quarter of the limit")
	require.EqualValues(t, 1023, c.upTo("repeated", 1500).Last)
	require.Len(t, c.Keys(), 30, "nine earlier states have evicted nine other keys")
}
