// Command sqlformats writes a sample of the table in which listener/sqlstore keeps checkpoints and leases, and its
// tests open it. The sample is the table as SQL statements, which both SQLite and PostgreSQL take. With -models it writes
// read models in the states of tests/internal/samples/models.
//
// It is like tests/compat/formats, and is in this module because of the driver of SQLite.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

const (
	table    = "checkpoints"
	dumpFile = "checkpoints.sql"
)

func main() {
	out := flag.String("out", "", "`folder` for the sample, which has the file checkpoints.txt")
	ids := flag.Bool("ids", false, "write the sample sqlids, which has a checkpoint with its id, instead of sql")
	withModels := flag.Bool("models", false, "write the sample sqlmodels, which has read models in each state, instead of sql")
	flag.Parse()
	var err error
	if *withModels {
		err = writeModels(context.Background(), *out)
	} else {
		err = write(context.Background(), *out, *ids)
	}
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "sqlformats:", err)
		os.Exit(1)
	}
}

func write(ctx context.Context, out string, ids bool) (err error) {
	all, err := samples.ReadCheckpoints(out)
	if err != nil {
		return err
	}
	db, err := openMemory()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if err := sqlstore.CreateTable(ctx, db, sqlstore.SQLite, table); err != nil {
		return err
	}
	store, err := sqlstore.New(ctx, db, sqlstore.SQLite, table)
	if err != nil {
		return err
	}
	folder := filepath.Join(out, "sql")
	if ids {
		folder, err = folder+"ids", samples.Listen(ctx, store, samples.SampleEvent)
	} else {
		err = errors.Join(samples.Save(ctx, store, all), samples.Lease(ctx, store, all))
	}
	if err != nil {
		return err
	}
	text, err := dump(ctx, db, table)
	if err != nil {
		return err
	}
	if err := os.Mkdir(folder, 0o750); err != nil { // a sample that is there stays as it is
		return err
	}
	return os.WriteFile(filepath.Join(folder, dumpFile), []byte(text), 0o600)
}

// openMemory returns an empty database in memory. It has one connection, because another one would have a database of
// its own.
func openMemory() (*sql.DB, error) {
	db, err := sql.Open("sqlite", ":memory:")
	if err == nil {
		db.SetMaxOpenConns(1)
	}
	return db, err
}

// dump returns the statements that make a table and its rows.
func dump(ctx context.Context, db *sql.DB, table string) (string, error) {
	var create string
	if err := db.QueryRowContext(ctx, `SELECT sql FROM sqlite_master WHERE name = ?`, table).Scan(&create); err != nil {
		return "", err
	}
	columns, err := columnsOf(ctx, db, table)
	if err != nil {
		return "", err
	}
	// quote(c1) || ', ' || quote(c2) ... are the values of a row as SQL.
	values := `quote("` + strings.Join(columns, `") || ', ' || quote("`) + `")`
	rows, err := db.QueryContext(ctx, `SELECT `+values+` FROM "`+table+`" ORDER BY `+columns[0]) // #nosec G202 -- names of columns
	if err != nil {
		return "", err
	}
	defer func() { _ = rows.Close() }()
	var b strings.Builder
	_, _ = fmt.Fprintf(&b, "%s;\n", create)
	for rows.Next() {
		var row string
		if err := rows.Scan(&row); err != nil {
			return "", err
		}
		_, _ = fmt.Fprintf(&b, "INSERT INTO %q (%s) VALUES (%s);\n", table, strings.Join(columns, ", "), row)
	}
	return b.String(), rows.Err()
}

func columnsOf(ctx context.Context, db *sql.DB, table string) ([]string, error) {
	rows, err := db.QueryContext(ctx, `SELECT * FROM "`+table+`" WHERE 1 = 0`) // #nosec G202 -- a table of the sample
	if err != nil {
		return nil, err
	}
	columns, err := rows.Columns()
	return columns, errors.Join(err, rows.Close(), rows.Err())
}
