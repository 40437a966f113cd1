package sqltx

import (
	"testing"

	"github.com/stretchr/testify/require"
)

type stateError string

func (e stateError) Error() string    { return string(e) }
func (e stateError) SQLState() string { return string(e) }

func TestWhichErrorsOfACommitAreRollbacks(t *testing.T) {
	for state, want := range map[stateError]bool{"40001": true, "23505": true, "40003": false, "08007": false, "57P01": false, "": false} {
		require.Equal(t, want, isRefused(state), state)
	}
}
