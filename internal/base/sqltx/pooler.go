package sqltx

import "errors"

const (
	// maxMisplaced is how often a transaction is repeated at most because a prepared statement was misplaced.
	maxMisplaced = 10
	// deallocate is a statement that makes PostgreSQL forget the prepared statements of its connection.
	deallocate = `DEALLOCATE ALL`
)

// State returns the SQLSTATE of an error of PostgreSQL, or "". The drivers have the same method for it.
func State(err error) string {
	var e interface{ SQLState() string }
	if errors.As(err, &e) {
		return e.SQLState()
	}
	return ""
}

// IsMisplaced reports whether a driver has prepared a statement on another connection than the one that executes it, or
// has prepared it there before. A pooler such as PgBouncer causes this, because it gives each transaction another
// connection to PostgreSQL.
func (db DB) IsMisplaced(err error) bool {
	code := State(err)
	return !db.SQLite && (code == "26000" || code == "42P05") // the prepared statement does not exist, or exists already
}
