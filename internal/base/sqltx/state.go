package sqltx

import (
	"errors"
	"regexp"
	"slices"
	"strings"
)

const (
	// maxMisplaced is how often a transaction is repeated at most because a prepared statement was misplaced.
	maxMisplaced = 10
	// deallocate is a statement that makes PostgreSQL forget the prepared statements of its connection.
	deallocate = `DEALLOCATE ALL`
)

// stateInText finds the SQLSTATE in the text of an error of pgx.
var stateInText = regexp.MustCompile(`\(SQLSTATE (\w{5})\)`)

// State returns the SQLSTATE of an error of PostgreSQL, or "". The drivers have the same method for it. If a handler has
// not wrapped the error, its text may still tell.
func State(err error) string {
	var e interface{ SQLState() string }
	switch {
	case err == nil:
		return ""
	case errors.As(err, &e):
		return e.SQLState()
	}
	found := stateInText.FindStringSubmatch(err.Error())
	if found == nil {
		return ""
	}
	return found[1]
}

// Mentions reports whether the text of an error contains one of the texts. SQLite's drivers have no common error codes.
func Mentions(err error, texts ...string) bool {
	return err != nil && slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(err.Error(), text) })
}

// IsMisplaced reports whether a driver has prepared a statement on another connection than the one that executes it, or
// has prepared it there before. A pooler such as PgBouncer causes this, because it gives each transaction another
// connection to PostgreSQL.
func IsMisplaced(err error) bool {
	return slices.Contains([]string{"26000", "42P05"}, State(err)) // the prepared statement does not exist, or exists already
}

// MayBeOutdated reports whether a statement may have failed only because it was prepared before a migration changed its
// columns.
func MayBeOutdated(err error) bool {
	return Mentions(err, "failed to encode args") || // as pgx says it
		slices.Contains([]string{"0A000", "42804", "42883", "XX000"}, State(err)) // a result, a value or an operator has another type, or a type is gone
}

// IsReadOnly reports whether the server cannot write. After a switchover it stays a standby, while a new connection may
// reach the primary.
func IsReadOnly(err error) bool { return State(err) == "25006" }
