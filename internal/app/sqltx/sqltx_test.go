package sqltx

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

type stateError string

func (e stateError) Error() string    { return string(e) }
func (e stateError) SQLState() string { return string(e) }

func TestWhichErrorsOfACommitAreRollbacks(t *testing.T) {
	for state, want := range map[stateError]bool{"40001": true, "23505": true, "40003": false, "08007": false, "57P01": false, "": false} {
		require.Equal(t, want, isRejected(state), state)
	}
}

func TestWhichErrorsMayComeFromAWrongDialect(t *testing.T) {
	for err, want := range map[error]bool{
		stateError("42601"):                        true,
		errors.New("no such function: set_config"): true,
		stateError("42501"):                        false, // permission denied
		stateError("57P01"):                        false, // the server stops
		ErrConnectionLost:                          false,
		io.ErrUnexpectedEOF:                        false,
		context.DeadlineExceeded:                   false,
	} {
		require.Equal(t, want, strings.Contains(WithDialectAdvice(err, "SQLite").Error(), "dialect"), err)
	}
}
