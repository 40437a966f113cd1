package main

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"path/filepath"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/tests/internal/samples/models"
)

// The statements of a read model. Its list is in order within each key, because one partition handles all events of a key.
const (
	createApplied = `CREATE TABLE applied (number BIGINT NOT NULL, event TEXT NOT NULL)`
	addApplied    = `INSERT INTO applied (number, event) SELECT count(*), CAST($1 AS TEXT) FROM applied`
	clearApplied  = `DELETE FROM applied`
	listApplied   = `SELECT event FROM applied ORDER BY number`
)

// appliedFile has the table of the read model.
const appliedFile = "applied.sql"

// writeModels writes the sample sqlmodels.
func writeModels(ctx context.Context, out string) error {
	folder := filepath.Join(out, "sqlmodels")
	err := os.Mkdir(folder, 0o750) // a sample that is there stays as it is
	if err != nil {
		return err
	}
	return models.Write(ctx, folder, func(ctx context.Context) (models.Database, error) {
		db, err := openMemory()
		if err != nil {
			return models.Database{}, err
		}
		_, err = db.ExecContext(ctx, createApplied)
		if err != nil {
			return models.Database{}, errors.Join(err, db.Close())
		}
		model, err := sqlModel(ctx, db, sqlstore.SQLite)
		if err != nil {
			return models.Database{}, errors.Join(err, db.Close())
		}
		return models.Database{
			Model: func(*eventstore.Client) models.Model { return model },
			Dump: func(ctx context.Context, dir string) error {
				return errors.Join(dumpTo(ctx, db, table, filepath.Join(dir, dumpFile)), dumpTo(ctx, db, "applied", filepath.Join(dir, appliedFile)))
			},
			Close: db.Close,
		}, nil
	})
}

func dumpTo(ctx context.Context, db *sql.DB, table, file string) error {
	text, err := dump(ctx, db, table)
	if err != nil {
		return err
	}
	return os.WriteFile(file, []byte(text), 0o600)
}

func sqlModel(ctx context.Context, db *sql.DB, d sqlstore.Dialect) (models.Model, error) {
	err := sqlstore.CreateTable(ctx, db, d, table)
	if err != nil {
		return nil, err
	}
	store, err := sqlstore.New(ctx, db, d, table)
	if err != nil {
		return nil, err
	}
	return models.Tx[*sql.Tx]{
		Store: store,
		Add: func(ctx context.Context, tx *sql.Tx, event string) error {
			_, err := tx.ExecContext(ctx, addApplied, event)
			return err
		},
		Clear: func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, clearApplied)
			return err
		},
		List: func(ctx context.Context) ([]string, error) { return readApplied(ctx, db) },
	}, nil
}

func readApplied(ctx context.Context, db *sql.DB) (events []string, _ error) {
	rows, err := db.QueryContext(ctx, listApplied)
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var event string
		err = rows.Scan(&event)
		if err != nil {
			return nil, err
		}
		events = append(events, event)
	}
	return events, rows.Err()
}
