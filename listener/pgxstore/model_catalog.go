package pgxstore

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/goeventstore/eventstore/internal/app/sqlerr"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
)

// This file finds or creates the build of a model in the table read_models, the catalog.

// unnamed needs no prepared statement, so it works behind any pooler and with any search path.
const unnamed = pgx.QueryExecModeExec

// catalogColumns is a stored format. docs/maintainers/listener.md explains the columns.
const catalogColumns = `(
	schema        TEXT NOT NULL PRIMARY KEY,
	model         TEXT NOT NULL,
	lineage       TEXT NOT NULL,
	categories    TEXT[] NOT NULL,
	shape         TEXT NOT NULL,
	partitions    INT NOT NULL,
	handlers      JSONB NOT NULL,
	origin        TEXT NOT NULL DEFAULT '',
	is_complete   BOOL NOT NULL DEFAULT false,
	claimed_until TIMESTAMPTZ NOT NULL DEFAULT '-infinity',
	created       TIMESTAMPTZ NOT NULL DEFAULT clock_timestamp(),
	used          TIMESTAMPTZ NOT NULL DEFAULT now()
)`

// fitsRelease selects the build whose rows are those that a release would build itself. The column handlers has the
// declaration.handlerCounts of all releases of a build. They must agree on the events that both know. The others do not
// matter, because a release never passes an event that it does not know. Of several builds it takes the oldest, so that
// a rollback and all replicas get the same.
const fitsRelease = ` WHERE model = $1 AND shape = $2 AND partitions = $3 AND to_regnamespace(schema) IS NOT NULL
	AND NOT EXISTS (SELECT FROM jsonb_each(handlers) known WHERE $4::jsonb -> known.key <> known.value)
	ORDER BY created LIMIT 1`

// locateCatalog finds the catalog in the first schema of the search path, so that programs with schemas of their own
// share no builds.
const locateCatalog = `SELECT coalesce(quote_ident(current_schema()) || '.read_models', ''),
	(SELECT string_agg(quote_ident(s), ', ') FROM unnest(current_schemas(false) || 'pg_temp'::name) s),
	current_setting('transaction_read_only')::bool`

// errNoBuild means that no build has all events of the release in its row.
var errNoBuild = errors.New("no build fits this release")

// findOrCreate gives the build its schema.
func (b *build) findOrCreate(ctx context.Context) error {
	err := b.pool.QueryRow(ctx, locateCatalog, unnamed).Scan(&b.catalog, &b.basePath, &b.wasReplica)
	switch {
	case err != nil:
		return err
	case b.catalog == "":
		return invalid("the pool's search path has no schema that exists and that its role may use, so the table read_models has no place")
	case b.wasReplica:
		return b.awaitReplication(ctx)
	}

	err = b.adopt(ctx)
	if errors.Is(err, errNoBuild) {
		err = b.create(ctx)
	}
	if !sqlerr.IsDenied(err) {
		return err
	}

	if b.find(ctx) != nil { // a role that only queries needs no more than that
		return fmt.Errorf("%w; if this role may not create, open the model first with one that may", err)
	}
	b.mayOnlyRead = true
	return nil
}

// releaseArgs returns the arguments of fitsRelease.
func (b *build) releaseArgs() []any {
	handlers, _ := json.Marshal(b.model.handlerCounts) // a map of numbers cannot fail
	return []any{unnamed, b.model.name, b.model.shape(), b.model.partitions, string(handlers)}
}

// find takes a build that the same release has opened before.
func (b *build) find(ctx context.Context) error {
	const undefinedTable = "42P01"

	var knowsRelease bool
	err := b.pool.QueryRow(ctx, `SELECT schema, handlers @> $4::jsonb FROM `+b.catalog+fitsRelease, b.releaseArgs()...).
		Scan(&b.schema, &knowsRelease)
	switch {
	case errors.Is(err, pgx.ErrNoRows) || sqlerr.State(err) == undefinedTable:
		return errNoBuild
	case err == nil && !knowsRelease:
		return errNoBuild
	}
	return err
}

// awaitReplication waits until the same release has opened the model on the primary, and that has arrived.
func (b *build) awaitReplication(ctx context.Context) error {
	const patience = 2 * time.Second

	var reminder throttle.Reminder
	for start := time.Now(); ; {
		err := b.find(ctx)
		if err == nil {
			return nil
		}
		if !errors.Is(err, errNoBuild) && ctx.Err() == nil {
			return err
		}

		if time.Since(start) >= patience {
			if isDue, _ := reminder.Due(); isDue {
				b.log.WarnContext(ctx, "a read-only database has no build of a read model yet", slog.String("model", b.model.name))
			}
		}
		if err := pause.For(ctx, 200*time.Millisecond); err != nil {
			return fmt.Errorf("the database is read-only, and has no build that fits; open the model on the primary first: %w", err)
		}
	}
}

// adopt takes a build that fits, or returns errNoBuild. It creates the catalog if that is missing.
func (b *build) adopt(ctx context.Context) (err error) {
	var isFound bool
	err = b.locked(ctx, func(tx pgx.Tx) error {
		var hasCatalog bool
		if err := tx.QueryRow(ctx, `SELECT to_regclass($1) IS NOT NULL`, unnamed, b.catalog).Scan(&hasCatalog); err != nil {
			return err
		}
		if !hasCatalog {
			_, err := tx.Exec(ctx, "CREATE TABLE "+b.catalog+catalogColumns)
			return err
		}

		isFound, err = b.adoptIn(ctx, tx)
		return err
	})
	if err == nil && !isFound {
		return errNoBuild
	}
	return err
}

// adoptIn takes a build that fits, and adds the events of this release to its row.
func (b *build) adoptIn(ctx context.Context, tx pgx.Tx) (isFound bool, _ error) {
	err := tx.QueryRow(ctx, `UPDATE `+b.catalog+` SET handlers = handlers || $4::jsonb, used = now()
		WHERE schema = (SELECT schema FROM `+b.catalog+fitsRelease+`) RETURNING schema`, b.releaseArgs()...).Scan(&b.schema)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("look for a build in the table %s: %w", b.catalog, err)
	}
	return true, nil
}

// create makes an empty build, unless another process has just done that.
func (b *build) create(ctx context.Context) error {
	// All builds share the extensions. They get a transaction of their own, because createSchema examines the next one.
	if b.model.ddl.extensions != "" {
		err := b.locked(ctx, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, b.model.ddl.extensions)
			return err
		})
		if err != nil {
			return fmt.Errorf("create the extensions of the DDL: %w", err)
		}
	}

	var isFound bool
	err := b.locked(ctx, func(tx pgx.Tx) (err error) {
		if isFound, err = b.adoptIn(ctx, tx); isFound || err != nil {
			return err
		}

		// The name is random because it also names the listener's streams on the event store, which must not be those of
		// a dropped build, or of a build in another database.
		b.schema = fmt.Sprintf("%s_v%d_%s", b.model.name, b.model.version, strings.ToLower(rand.Text()[:8]))
		_, err = tx.Exec(ctx, `INSERT INTO `+b.catalog+` (model, shape, partitions, handlers, schema, categories, lineage)
			SELECT $1, $2, $3, $4, $5, $6, coalesce(min(lineage), $5) FROM `+b.catalog+` WHERE model = $1`,
			append(b.releaseArgs(), b.schema, b.model.categories)...)
		if err != nil {
			return err
		}
		return b.createSchema(ctx, tx)
	})

	if err == nil && !isFound {
		b.log.InfoContext(ctx, "a read model has a new build, which gets all events from the first",
			slog.String("model", b.model.name), slog.String("listener", b.schema))
	}
	return err
}

// locked calls f in a transaction, for one process at a time. If that process hangs, it soon loses its locks.
func (b *build) locked(ctx context.Context, f func(pgx.Tx) error) error {
	const begin = `BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '15s'`
	return pgx.BeginTxFunc(ctx, b.pool, pgx.TxOptions{BeginQuery: begin}, func(tx pgx.Tx) error {
		// All catalogs of a database share the lock, because they share its extensions.
		if _, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock(hashtext('read_models'), 0)`); err != nil {
			return err
		}
		return f(tx)
	})
}

// update changes the build's row if the condition holds, and reports whether it did. The assignment and the condition
// can use args, from $2 on. Where the database or the role cannot write, update does nothing.
func (b *build) update(ctx context.Context, assignment, condition string, args ...any) (isUpdated bool, _ error) {
	mayOnlyRead := b.mayOnlyRead
	if b.wasReplica { // it may have been promoted since
		if err := b.pool.QueryRow(ctx, `SELECT current_setting('transaction_read_only')::bool`, unnamed).Scan(&mayOnlyRead); err != nil {
			return false, err
		}
	}
	if mayOnlyRead {
		return false, nil
	}

	args = append([]any{unnamed, b.schema}, args...)
	tag, err := b.pool.Exec(ctx, `UPDATE `+b.catalog+` SET `+assignment+` WHERE schema = $1 AND `+condition, args...)
	return tag.RowsAffected() > 0, err
}

// readRow reads a column of the build's row.
func (b *build) readRow(ctx context.Context, column string, into any) error {
	err := b.pool.QueryRow(ctx, `SELECT `+column+` FROM `+b.catalog+` WHERE schema = $1`, unnamed, b.schema).Scan(into)
	if errors.Is(err, pgx.ErrNoRows) {
		return invalid("the table %s no longer has the build %s: open the model again", b.catalog, b.schema)
	}
	return err
}
