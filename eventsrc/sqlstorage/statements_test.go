package sqlstorage

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// We support SQLite from 3.24 on, but our drivers have newer versions.
func TestNoStatementNeedsSQLite335(t *testing.T) {
	require.NotContains(t, fmt.Sprint(newStatements(sqlstore.SQLite, "bank")), "RETURNING")
}
