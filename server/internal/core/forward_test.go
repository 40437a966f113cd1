package core

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Each reply of the leader moved all later requests.
func TestTakingAForwardedRequestMovesNoLaterOnes(t *testing.T) {
	r := replication{forwarded: []forwarded{{count: 1}, {count: 2}, {count: 3}, {count: 4}}}
	last := &r.forwarded[3]
	require.EqualValues(t, 3, r.takeForwarded(2).count)
	require.EqualValues(t, 1, r.takeForwarded(0).count)
	require.Equal(t, []forwarded{{count: 2}, {count: 4}}, r.forwarded)
	require.Same(t, last, &r.forwarded[1])
}
