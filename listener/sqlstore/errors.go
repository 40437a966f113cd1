package sqlstore

import (
	"database/sql"
	"errors"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/sqltx"
)

// isOutage reports whether an error of a handler's statement shows that the database has failed, and not the statement.
func (s *Store) isOutage(err error) bool {
	if s.returnsBusy {
		return containsAny(err, "database is locked", "SQLITE_BUSY", "disk I/O error", "disk is full")
	}
	if s.tx.IsMisplaced(err) {
		return true
	}
	code := sqltx.State(err)
	switch code {
	case "25006", // the server is a standby, or about to become one
		"55P03",                   // a lock was not available in time
		"57P01", "57P02", "57P03": // the server stops or starts
		return true
	}
	return slices.Contains([]string{
		"08", // connection
		"40", // deadlocks and other conflicts of transactions
		"53", // memory, disk, connections
		"58", // errors of the operating system
	}, code[:min(2, len(code))])
}

// isBroken reports whether the connection of a transaction is lost. It rolls the transaction back.
func isBroken(tx *sql.Tx) bool {
	err := tx.Rollback()
	return err != nil && !errors.Is(err, sql.ErrTxDone)
}

// isRefusal reports whether the database has refused to save or commit because of what a handler has done: it has
// broken a deferred constraint, or has kept the transaction idle for too long.
func (s *statements) isRefusal(err error) bool {
	if s.returnsBusy {
		return containsAny(err, "constraint failed")
	}
	code := sqltx.State(err)
	return code == "25P03" || slices.Contains([]string{"22", "23", "44", "P0"}, code[:min(2, len(code))])
}

func containsAny(err error, texts ...string) bool {
	return err != nil && slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(err.Error(), text) })
}
