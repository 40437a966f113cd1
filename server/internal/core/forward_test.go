package core

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Each reply of the leader moved all later requests.
func TestTakingAForwardedRequestMovesNoLaterOnes(t *testing.T) {
	r := replication{forwarded: []forwarded{{seq: 1}, {seq: 2}, {seq: 3}, {seq: 4}}}
	last := &r.forwarded[3]
	require.EqualValues(t, 3, r.takeForwarded(2).seq)
	require.EqualValues(t, 1, r.takeForwarded(0).seq)
	require.Equal(t, []forwarded{{seq: 2}, {seq: 4}}, r.forwarded)
	require.Same(t, last, &r.forwarded[1])
}
