package sqlerr_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/sqlerr"
)

type serverError struct{ Code, Message, Routine string }

func (e serverError) Error() string    { return e.Message }
func (e serverError) SQLState() string { return e.Code }

func TestAPolicyIsToldFromAGrantInAnyLanguage(t *testing.T) {
	for err, want := range map[error]bool{
		fmt.Errorf("add: %w", serverError{"42501", "neue Zeile verletzt Policy", "ExecWithCheckOptions"}):    true,
		errors.New(`ERROR: new row violates row-level security policy for table "orders" (SQLSTATE 42501)`):  true,
		serverError{"42501", "permission denied for table orders", "aclcheck_error"}:                         false,
		serverError{"42501", "query would be affected by row-level security policy", "check_enable_rls"}:     false,
		serverError{"44000", `new row violates check option for view "open_orders"`, "ExecWithCheckOptions"}: false,
	} {
		require.Equal(t, want, sqlerr.IsRejectedByPolicy(err), err)
	}
}
