package sqltx

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"unicode/utf8"

	"github.com/goeventstore/eventstore/internal/app/sqlerr"
)

// ErrNoTable means that no table has the given name.
var ErrNoTable = errors.New("no such table")

// QueryRow scans the first row of a query, or returns sql.ErrNoRows.
type QueryRow func(query string, args []any, into ...any) error

// FindTable resolves a quoted table name, or returns ErrNoTable. In PostgreSQL, the result includes the schema.
//
// Call it before you create a table. CREATE TABLE IF NOT EXISTS looks only at the first schema of the search path, or
// at the main database of SQLite. A new empty table there would hide the table that other programs use.
func FindTable(quoted string, isSQLite bool, queryRow QueryRow) (string, error) {
	if isSQLite {
		err := queryRow(`SELECT 1 FROM `+quoted+` LIMIT 0`, nil)
		switch {
		case errors.Is(err, sql.ErrNoRows):
			return quoted, nil
		case sqlerr.Mentions(err, "no such table"):
			return "", ErrNoTable
		}
		return "", err
	}

	var qualified string
	err := queryRow(`SELECT relnamespace::regnamespace || '.' || quote_ident(relname) FROM pg_class WHERE oid = to_regclass($1::text)`,
		[]any{quoted}, &qualified)
	if errors.Is(err, sql.ErrNoRows) {
		return "", ErrNoTable
	}
	return qualified, err
}

// CreateTable executes the given statements, unless a table with the quoted name already exists.
func (db DB) CreateTable(ctx context.Context, tx *sql.Tx, quoted string, create ...string) error {
	_, err := FindTable(quoted, db.SQLite, func(query string, args []any, into ...any) error {
		return tx.QueryRowContext(ctx, query, args...).Scan(into...)
	})
	if !errors.Is(err, ErrNoTable) {
		return err
	}

	for _, statement := range create {
		_, err = tx.ExecContext(ctx, statement)
		if err != nil {
			return err
		}
	}
	return nil
}

// IsText reports whether PostgreSQL can store a string as text.
func IsText(s string) bool { return utf8.ValidString(s) && !strings.ContainsRune(s, 0) }
