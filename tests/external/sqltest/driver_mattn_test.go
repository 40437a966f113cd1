//go:build mattn

package sqltest

import (
	"database/sql"

	"github.com/mattn/go-sqlite3"
)

func init() { sql.Register("sqlite", new(sqlite3.SQLiteDriver)) }
