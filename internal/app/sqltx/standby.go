package sqltx

import (
	"context"
	"database/sql"
)

// HasStandby returns an SQL expression that is true if commits wait for a synchronous standby. If that wait is
// interrupted, PostgreSQL shows the changes to everybody, although a failover can still lose them.
func HasStandby(isSQLite bool) string {
	if isSQLite {
		return `0`
	}
	return `(coalesce(current_setting('synchronous_standby_names', true), '') <> ''
		AND current_setting('synchronous_commit') NOT IN ('off', 'local') AND NOT pg_is_in_recovery())`
}

// mayEmit is true if the role may send a logical message, as every role may by default.
const mayEmit = `EXISTS (SELECT 1 FROM pg_proc
	WHERE proname = 'pg_logical_emit_message' AND proargtypes[2] = 'text'::regtype AND has_function_privilege(oid, 'EXECUTE'))`

// AwaitStandby waits until a synchronous standby has all commits that are visible. Without a standby it only reads.
func (db DB) AwaitStandby(ctx context.Context) error {
	if db.SQLite {
		return nil
	}
	return db.Do(ctx, IdleLimit, func(tx *sql.Tx) error { return db.AwaitStandbyAtCommit(ctx, tx) })
}

// AwaitStandbyAtCommit makes the commit of a transaction that has changed nothing wait as AwaitStandby does.
//
// PostgreSQL waits only for a transaction that has written to its log, and an empty message does that without a table.
// If the role may not send one, the commit does not wait, so that the service keeps working.
func (db DB) AwaitStandbyAtCommit(ctx context.Context, tx *sql.Tx) error {
	if db.SQLite {
		return nil
	}

	var canWait bool
	err := tx.QueryRowContext(ctx, `SELECT `+HasStandby(false)+` AND `+mayEmit).Scan(&canWait)
	if canWait {
		_, err = tx.ExecContext(ctx, `SELECT pg_logical_emit_message(true, 'eventstore', '')`)
	}
	return err
}
