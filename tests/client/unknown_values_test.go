package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestAnUnknownPhaseDoesNotPanic(t *testing.T) {
	require.Equal(t, "Phase(-1)", eventstore.Phase(-1).String())
	require.Equal(t, "Phase(4)", eventstore.State{Phase: 4}.String())
}

// A program's fake may build such an error for MaybeApplied.
func TestAnOpErrorWithoutACauseDoesNotPanic(t *testing.T) {
	err := &eventstore.OpError{Op: "append", Stream: "s", Unknown: true}
	require.EqualError(t, err, `append "s" (may have been applied)`)
}
