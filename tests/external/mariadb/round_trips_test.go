//go:build linux

package mariadb

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// The driver prepares a statement with arguments, waits, executes it and waits again. StmtContext prepares it only once
// for each connection. The server answers each of these commands, so its counters give the round trips.
func halvesRoundTripsWithAPreparedStatement(t *testing.T, source string) {
	t.Helper()
	const events = 1000
	const insert = `INSERT INTO accounts VALUES (?, 1) ON DUPLICATE KEY UPDATE balance = balance + 1`
	db := open(t, source)

	roundTrips := func(handle func(context.Context, *sql.Tx) error) (n int) {
		const count = `SELECT sum(variable_value) FROM information_schema.session_status
			WHERE variable_name IN ('COM_STMT_PREPARE', 'COM_STMT_EXECUTE')`
		err := Store{db}.InTx(t.Context(), "x", func(tx *sql.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			var before, after int
			require.NoError(t, tx.QueryRowContext(t.Context(), count).Scan(&before))
			for range events {
				require.NoError(t, handle(t.Context(), tx))
			}
			require.NoError(t, tx.QueryRowContext(t.Context(), count).Scan(&after))

			n = after - before
			return at, nil
		})
		require.NoError(t, err)
		return n
	}

	plain := roundTrips(func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, insert, "7")
		return err
	})
	require.Equal(t, 2*events, plain)

	statement, err := db.PrepareContext(t.Context(), insert)
	require.NoError(t, err)
	defer func() { require.NoError(t, statement.Close()) }()
	prepared := roundTrips(func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.StmtContext(ctx, statement).ExecContext(ctx, "7")
		return err
	})
	require.Equal(t, events, prepared)
}
