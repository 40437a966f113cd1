package listener_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/listener"
)

func TestStringDoesNotPanicForAnUnknownValue(t *testing.T) {
	require.Equal(t, "State(-1)", listener.State(-1).String())
	require.Equal(t, "State(6)", (listener.StateWaiting + 1).String())
	require.Equal(t, "Overflow(-1)", listener.Overflow(-1).String())
	require.Equal(t, "Overflow(3)", (listener.OverflowDetach + 1).String())
}
