package sqltx

import (
	"context"
	"database/sql"
	"strings"
)

// CreateTable executes the statement create unless the quoted name already resolves to a table. CREATE TABLE IF NOT
// EXISTS is not enough, because it looks only at the first schema of the search path, or at the main database of
// SQLite, where a new empty table would hide the one that other programs use.
func (db DB) CreateTable(ctx context.Context, tx *sql.Tx, quoted, create string) error {
	exists, err := db.hasTable(ctx, tx, quoted)
	if err == nil && !exists {
		_, err = tx.ExecContext(ctx, create)
	}
	return err
}

func (db DB) hasTable(ctx context.Context, tx *sql.Tx, quoted string) (exists bool, err error) {
	if !db.SQLite {
		err = tx.QueryRowContext(ctx, `SELECT to_regclass($1::text) IS NOT NULL`, quoted).Scan(&exists)
		return exists, err
	}
	_, err = tx.ExecContext(ctx, `SELECT 1 FROM `+quoted+` LIMIT 0`) // #nosec G202 -- the callers have checked the name
	if err != nil && strings.Contains(err.Error(), "no such table") {
		return false, nil
	}
	return err == nil, err
}
