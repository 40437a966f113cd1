package invoke_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/invoke"
)

func TestHandler(t *testing.T) {
	broken := errors.New("broken")
	require.NoError(t, invoke.Handler(func() error { return nil }))
	require.Equal(t, broken, invoke.Handler(func() error { return broken }))

	err := invoke.Handler(func() error { panic(broken) })
	require.ErrorIs(t, err, broken, "a panic with an error wraps it")
	var panicked *eventstore.PanicError
	require.ErrorAs(t, err, &panicked)
	require.Contains(t, string(panicked.Stack), "invoke_test.go")

	err = invoke.Handler(func() error { panic("no error") })
	require.EqualError(t, err, "the handler panicked: no error")
	require.NoError(t, errors.Unwrap(err))
}
