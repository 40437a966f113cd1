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

// The others must not leave their partitions to this instance, although it can reach the event store.
func TestTheSeatOfAnInstanceThatHasNotCaughtUp(t *testing.T) {
	seat := onlySeat(t, "5b6692f7/sqlmodels/seats-behind")
	require.Equal(t, checkpoints.NoRelief, seat.Strain)
	require.Less(t, seat.Strain, checkpoints.CutOff)
	require.False(t, seat.IsStarting)
	require.ElementsMatch(t, []int{0, 1, 2, 3}, seat.Partitions)
}

func TestTheSeatOfAnInstanceThatHasSkippedAnEvent(t *testing.T) {
	seat := onlySeat(t, "5b6692f7/sqlmodels/seats-skipped")
	require.EqualValues(t, 24, seat.Handled, "23 events were applied, and one was skipped")
	require.Zero(t, seat.Strain, "it has caught up")
}

func onlySeat(t *testing.T, sample string) checkpoints.Seat {
	t.Helper()
	dump, err := os.ReadFile(root + "/" + sample + "/checkpoints.sql")
	require.NoError(t, err)
	seats := regexp.MustCompile(`at \d+ with \{"id"[^}]*\}`).FindAll(dump, -1)
	require.Len(t, seats, 1)
	var stored eventstore.Checkpoint
	require.NoError(t, stored.UnmarshalText(seats[0]))
	return checkpoints.DecodeSeat(stored)
}
