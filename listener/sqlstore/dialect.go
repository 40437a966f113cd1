package sqlstore

import (
	"context"
	"database/sql"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/sqltx"
)

// Dialect identifies the database engine.
type Dialect int

// The supported databases.
const (
	Postgres Dialect = iota + 1 // PostgreSQL 9.6 or later
	SQLite                      // SQLite 3.24 or later
)

// String returns the name of the database.
func (d Dialect) String() string {
	switch d {
	case Postgres:
		return "PostgreSQL"
	case SQLite:
		return "SQLite"
	}
	return fmt.Sprintf("Dialect(%d)", int(d))
}

// statements are the SQL statements of a store, for its table and dialect.
type statements struct {
	quoted        string // the name of the table
	dialect       Dialect
	create, probe string
	clock         string // reads the time of the database
	load, save    string // without a lease
	forget, clean string // remove the checkpoint, and a row that never had a lease

	insert        string // adds the row if it does not exist
	lock          string // reads and locks the row in a transaction
	look          string // reads the row without a lock
	setCheckpoint string // changes the checkpoint after lock

	acquire, renew, release               string
	saveWithLease                         string
	writeFirst, returnsBusy, numberedArgs bool // see Dialect.statements
}

// statements returns the statements for a table. The dialects differ in their locks:
//
//   - SQLite locks the whole database, from the first write of a transaction on. What the transaction has read before
//     may then be out of date, so its first statement must be a write (writeFirst). SQLite can return an error
//     instead of waiting for the lock (returnsBusy).
//   - PostgreSQL locks the row. Transactions that lock the same row run one after the other if each statement sees
//     the committed data, which is the isolation level READ COMMITTED. PostgreSQL can also end a transaction that is
//     idle.
func (d Dialect) statements(table string) (*statements, error) {
	quoted, err := quote(table)
	if err != nil {
		return nil, err
	}
	var now, lock string
	s := &statements{dialect: d}
	switch d {
	case Postgres:
		now = `(extract(epoch FROM clock_timestamp()) * 1000)::bigint`
		lock = ` FOR UPDATE`
		s.numberedArgs = true
	case SQLite:
		now = `CAST((julianday('now') - 2440587.5) * 86400000.0 AS INTEGER)`
		s.writeFirst, s.returnsBusy = true, true
	default:
		return nil, fmt.Errorf("%w: unknown dialect %d", eventstore.ErrArgument, int(d))
	}
	names := strings.NewReplacer("{table}", quoted, "{now}", now, "{lock}", lock)
	in := func(text string) string {
		text = names.Replace(text)
		for n := 1; s.numberedArgs && strings.Contains(text, "?"); n++ {
			text = strings.Replace(text, "?", "$"+strconv.Itoa(n), 1)
		}
		return text
	}
	s.quoted = quoted
	s.create = in(`CREATE TABLE IF NOT EXISTS {table} (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
)`)
	s.clock = in(`SELECT {now}`)
	s.probe = in(`SELECT name, checkpoint, owner, token, expires FROM {table} WHERE 1 = 0`)
	s.load = in(`SELECT checkpoint, (SELECT checkpoint FROM {table} WHERE name = ?) FROM {table} WHERE name = ?`)
	s.save = in(`INSERT INTO {table} (name, checkpoint) VALUES (?, ?) ON CONFLICT (name) DO UPDATE SET checkpoint = excluded.checkpoint`)
	s.forget = in(`UPDATE {table} SET checkpoint = NULL WHERE name = ?`)
	s.clean = in(`DELETE FROM {table} WHERE name = ? AND token = 0`)
	s.insert = in(`INSERT INTO {table} (name) VALUES (?) ON CONFLICT (name) DO NOTHING`)
	s.look = in(`SELECT checkpoint, owner, token, expires, {now} FROM {table} WHERE name = ?`)
	s.lock = s.look + lock
	s.setCheckpoint = in(`UPDATE {table} SET checkpoint = ? WHERE name = ?`)
	s.acquire = in(`UPDATE {table} SET owner = ?, token = ?, expires = {now} + ? WHERE name = ?`)
	const mine = ` WHERE name = ? AND token = ? AND expires > 0`
	s.saveWithLease = in(`UPDATE {table} SET checkpoint = ?, expires = {now} + ?` + mine)
	s.renew = in(`UPDATE {table} SET expires = {now} + ?` + mine)
	s.release = in(`UPDATE {table} SET owner = '', expires = 0` + mine)
	return s, nil
}

// tableName matches names that are safe to quote. PostgreSQL cuts longer names, so that two of them could be the same
// table.
var tableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,62}(\.[A-Za-z_][A-Za-z0-9_]{0,62})?$`)

func quote(table string) (string, error) {
	if !tableName.MatchString(table) {
		return "", fmt.Errorf("%w: table %q: the name must consist of 1 to 63 letters, digits and underscores, optionally qualified with a schema",
			eventstore.ErrArgument, table)
	}
	return `"` + strings.ReplaceAll(table, ".", `"."`) + `"`, nil
}

// CreateTable creates the table for a [Store] unless it already exists, even in a later schema of the search path. It
// never alters an existing table. The table has these columns:
//
//	name       TEXT NOT NULL PRIMARY KEY
//	checkpoint TEXT                        -- NULL if there is no checkpoint
//	owner      TEXT NOT NULL DEFAULT ''    -- display name of the lease holder
//	token      BIGINT NOT NULL DEFAULT 0   -- fencing token of the latest lease; only increases
//	expires    BIGINT NOT NULL DEFAULT 0   -- Unix milliseconds by the database clock; 0 if the lease is free
func CreateTable(ctx context.Context, db *sql.DB, d Dialect, table string) error {
	s, err := open(db, d, table)
	if err != nil {
		return err
	}
	if err := s.checkDialect(ctx); err != nil {
		return err
	}
	err = s.tx.Do(ctx, sqltx.IdleLimit, func(tx *sql.Tx) error { return s.tx.CreateTable(ctx, tx, s.quoted, s.create) })
	if err != nil && s.check(ctx) == nil {
		return nil // PostgreSQL returns an error if two processes create the table at the same time
	}
	if err != nil {
		return fmt.Errorf("sqlstore: create table %s: %w", table, err)
	}
	return nil
}
