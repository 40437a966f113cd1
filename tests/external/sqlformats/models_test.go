package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/tests/internal/samples"
	"github.com/goeventstore/eventstore/tests/internal/samples/models"
)

func TestReadModelsInSQLite(t *testing.T) {
	t.Parallel()
	resumeModels(t, func(t *testing.T, sample string) models.Model {
		// A canceled transaction can close its connection, and a database in memory would end with that.
		db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "model.db")+"?_pragma=busy_timeout(60000)&_pragma=synchronous(off)")
		require.NoError(t, err)
		db.SetMaxOpenConns(1)
		loadModel(t, db, sample)
		model, err := sqlModel(t.Context(), db, sqlstore.SQLite)
		require.NoError(t, err)
		return model
	})
}

func TestReadModelsInPostgres(t *testing.T) {
	t.Parallel()
	server := postgres.Run(t)
	var databases atomic.Int64
	running := make(chan struct{}, maxSamples) // has an entry for each sample with open connections
	load := func(t *testing.T, sample string) (db *sql.DB, url string) {
		t.Helper()
		running <- struct{}{}
		t.Cleanup(func() { <-running })
		first, err := sql.Open("pgx", server.URL("postgres"))
		require.NoError(t, err)
		defer func() { require.NoError(t, first.Close()) }()
		name := fmt.Sprint("model", databases.Add(1))
		_, err = first.ExecContext(t.Context(), "CREATE DATABASE "+name)
		require.NoError(t, err)
		db, err = sql.Open("pgx", server.URL(name))
		require.NoError(t, err)
		loadModel(t, db, sample)
		return db, server.URL(name)
	}
	t.Run("sqlstore", func(t *testing.T) {
		resumeModels(t, func(t *testing.T, sample string) models.Model {
			db, _ := load(t, sample)
			db.SetMaxOpenConns(poolSize)
			model, err := sqlModel(t.Context(), db, sqlstore.Postgres)
			require.NoError(t, err)
			return model
		})
	})
	t.Run("pgxstore", func(t *testing.T) {
		resumeModels(t, func(t *testing.T, sample string) models.Model {
			db, url := load(t, sample)
			return pgxModel(t, db, url)
		})
	})
}

// These limits keep the samples that run at once within the 100 connections of the server.
const (
	maxSamples = 15
	poolSize   = 5
)

func resumeModels(t *testing.T, open func(t *testing.T, sample string) models.Model) {
	t.Helper()
	samples.Each(t, root, "sqlmodels", func(t *testing.T, folder string, _ []samples.Checkpoint) {
		models.Resume(t, folder, func(t *testing.T, sample string) func(*eventstore.Client) models.Model {
			model := open(t, sample)
			return func(*eventstore.Client) models.Model { return model }
		})
	})
}

// loadModel loads the tables of a sample into an empty database, and closes that at the end of the test.
func loadModel(t *testing.T, db *sql.DB, sample string) {
	t.Helper()
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	for _, file := range []string{dumpFile, appliedFile} {
		statements, err := os.ReadFile(filepath.Join(sample, file))
		require.NoError(t, err)
		_, err = db.ExecContext(t.Context(), string(statements))
		require.NoError(t, err)
	}
}

// pgxModel returns the model in the database at url. It reads the list through db.
func pgxModel(t *testing.T, db *sql.DB, url string) models.Model {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(url)
	require.NoError(t, err)
	cfg.MaxConns = poolSize
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	store, err := pgxstore.New(t.Context(), pool, table)
	require.NoError(t, err)
	return models.Tx[*pgxstore.Tx]{
		Store: store,
		Add: func(_ context.Context, tx *pgxstore.Tx, event string) error {
			tx.Queue(addApplied, event)
			return nil
		},
		Clear: func(ctx context.Context, tx *pgxstore.Tx) error {
			_, err := tx.Exec(ctx, clearApplied)
			return err
		},
		List: func(ctx context.Context) ([]string, error) { return readApplied(ctx, db) },
	}
}
