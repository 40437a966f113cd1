package main

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
)

// A listener that continues a sample only waits for its seats to expire, so it would not notice a key that it no longer
// understands. During a rollout, however, it acts on the seats of the older release.
func TestTheSeatOfAStrainedInstance(t *testing.T) {
	dump, err := os.ReadFile(root + "/c9b1ce90/sqlmodels/seats-strained/checkpoints.sql")
	require.NoError(t, err)
	match := regexp.MustCompile(`at \d+ with \{[^}]*"view":"(\w+)"\}`).FindSubmatch(dump)
	require.NotNil(t, match)
	var stored eventstore.Checkpoint
	require.NoError(t, stored.UnmarshalText(match[0]))
	seat := checkpoints.DecodeSeat(stored)
	require.Equal(t, checkpoints.CutOff, seat.Strain)
	require.Equal(t, string(match[1]), seat.View)
}
