package testenv_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func TestOldNamesStillWork(t *testing.T) {
	t.Setenv("EVENTSTORE_TEST_TCP", "old")
	require.Equal(t, "old", testenv.TCP.Get())
	t.Setenv("GOEVENTSTORE_TEST_TCP", "new")
	require.Equal(t, "new", testenv.TCP.Get())
	t.Setenv("GOEVENTSTORE_TEST_TCP", "")
	require.Empty(t, testenv.TCP.Get(), "an empty value replaces that of the old name")
}
