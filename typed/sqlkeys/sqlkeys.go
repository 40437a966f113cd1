// Package sqlkeys stores the keys of personal data in a table of PostgreSQL or SQLite, for Registry.Personal of package
// typed. It uses database/sql, and you choose the driver.
//
//	keys, err := sqlkeys.New(ctx, db, sqlstore.Postgres, "person_keys")
//	events := customerEvents.Personal(typed.CachedKeys(keys, time.Minute))
//
// An erased key is still in old backups, so delete these. Do not keep copies of the events in the same database,
// because its backups would then have both the data and the keys.
//
// Erase deletes a row. The database may overwrite it on the disk only later: PostgreSQL after a VACUUM, and SQLite when
// it needs the space, or at once with PRAGMA secure_delete = ON. The write-ahead log of PostgreSQL and its archives can
// have the key too.
//
// The table cannot tell an erased key from one that was never there. With a wrong table or database, all personal data look
// erased.
//
// PostgreSQL refuses a person with a zero byte, with invalid UTF-8, or with more than about 2,700 bytes. The error wraps
// eventstore.ErrArgument.
//
// Behind a pooler such as PgBouncer, use the settings that package sqlstore names.
package sqlkeys

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/sqltx"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/typed"
)

// keys implements typed.Keys.
type keys struct {
	db                       sqltx.DB
	insert, find, deleteWith string
}

var tableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,62}$`)

// New returns keys in a table. It creates the table if no schema of the search path has it. The name of the table has up
// to 63 letters, digits and underscores, and does not begin with a digit.
func New(ctx context.Context, db *sql.DB, d sqlstore.Dialect, table string) (typed.Keys, error) {
	var bytes, first string
	switch d {
	case sqlstore.Postgres:
		bytes, first = "BYTEA", "$1"
	case sqlstore.SQLite:
		bytes, first = "BLOB", "?"
	default:
		return nil, fmt.Errorf("sqlkeys: %w: unknown dialect %d", eventstore.ErrArgument, int(d))
	}
	if !tableName.MatchString(table) {
		return nil, fmt.Errorf("sqlkeys: %w: table %q: the name must have 1 to 63 letters, digits and underscores, and must not begin with a digit", eventstore.ErrArgument, table)
	}
	k := &keys{
		db:         sqltx.DB{DB: db, SQLite: d == sqlstore.SQLite},
		insert:     fmt.Sprintf(`INSERT INTO "%s" (person, secret) VALUES (%s, %s) ON CONFLICT (person) DO NOTHING`, table, first, strings.Replace(first, "1", "2", 1)),
		find:       fmt.Sprintf(`SELECT secret FROM "%s" WHERE person = %s`, table, first),
		deleteWith: fmt.Sprintf(`DELETE FROM "%s" WHERE person = %s`, table, first),
	}
	create := fmt.Sprintf(`CREATE TABLE IF NOT EXISTS "%s" (person TEXT NOT NULL PRIMARY KEY, secret %s NOT NULL)`, table, bytes)
	err := k.db.Do(ctx, sqltx.IdleLimit, func(tx *sql.Tx) error { return k.db.CreateTable(ctx, tx, `"`+table+`"`, create) })
	if err != nil {
		if _, _, findErr := k.Find(ctx, ""); findErr == nil {
			err = nil // PostgreSQL returns an error if two processes create the table at the same time
		}
	}
	if err != nil {
		return nil, fmt.Errorf("sqlkeys: create table %s; the dialect is %v, check whether the database is too: %w", table, d, err)
	}
	return k, nil
}

// Key implements typed.Keys.
func (k *keys) Key(ctx context.Context, person string) (typed.Key, error) {
	for {
		found, ok, err := k.Find(ctx, person)
		if ok || err != nil {
			return found, err
		}
		made := typed.NewKey()
		if err := k.exec(ctx, k.insert, person, made[:]); err != nil && !errors.Is(err, sqltx.ErrCommitLost) {
			return typed.Key{}, err
		}
		// Another process may have been faster. Its key counts.
	}
}

// Find implements typed.Keys.
func (k *keys) Find(ctx context.Context, person string) (key typed.Key, found bool, err error) {
	var secret []byte
	err = k.inTx(ctx, person, func(tx *sql.Tx) error { return tx.QueryRowContext(ctx, k.find, person).Scan(&secret) })
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return key, false, nil
	case err != nil && !errors.Is(err, sqltx.ErrCommitLost): // otherwise the key was read before
		return key, false, err
	case len(secret) != len(key):
		return key, false, fmt.Errorf("sqlkeys: the key of %q has %d bytes, want %d", person, len(secret), len(key))
	}
	return typed.Key(secret), true, nil
}

// Erase implements typed.Keys.
func (k *keys) Erase(ctx context.Context, person string) error {
	return k.exec(ctx, k.deleteWith, person)
}

func (k *keys) exec(ctx context.Context, statement, person string, more ...any) error {
	return k.inTx(ctx, person, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, statement, append([]any{person}, more...)...)
		return err
	})
}

// inTx calls f in a transaction, because a pooler may send the two steps of a single statement to different connections. It
// may call f several times.
func (k *keys) inTx(ctx context.Context, person string, f func(tx *sql.Tx) error) error {
	err := k.db.Do(ctx, sqltx.IdleLimit, f)
	if refuses(err, person) {
		return fmt.Errorf("sqlkeys: %w: PostgreSQL refuses the id of the person: use a short text in UTF-8 without zero bytes: %w", eventstore.ErrArgument, err)
	}
	return err
}

// refuses reports whether PostgreSQL will never accept a person: the text is not valid, or too long for the index. The
// second code is also that of an outage, so it counts only for a text that is long enough.
func refuses(err error, person string) bool {
	const dataException, limitExceeded, long = "22", "54000", 2000
	state := sqltx.State(err)
	return strings.HasPrefix(state, dataException) || state == limitExceeded && len(person) > long
}
