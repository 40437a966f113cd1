package pgxstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/held"
)

// A build is dropped in three steps, each of which can be repeated: its schema, its streams and its row. So the row says
// what is left to do after a crash, and also after somebody has dropped the schema by hand.

// wasNotUsed selects the builds m that were not used for $2 milliseconds.
const wasNotUsed = ` AND used < now() - $2::bigint * interval '1 ms'`

// isDroppable is false if CASCADE would reach beyond the schema of m, as to a view, a foreign key or a column of its
// type. Unless $3 is NULL, m must also follow only those categories.
const isDroppable = ` AND categories <@ coalesce($3, categories) AND NOT EXISTS (WITH RECURSIVE own(classid, objid) AS (
		SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = to_regnamespace(m.schema)
		UNION SELECT d.classid, d.objid FROM own JOIN pg_depend d ON (d.refclassid, d.refobjid) = (own.classid, own.objid) WHERE d.deptype <> 'n')
	SELECT FROM own JOIN pg_depend d ON (d.refclassid, d.refobjid) = (own.classid, own.objid) WHERE (d.classid, d.objid) NOT IN (TABLE own))`

// DropUnused drops the model's other builds that no process has run or queried for the given time, which must be at
// least a minute, and returns their schemas. It first waits until this build is ready. It spares a build on which
// anything in another schema depends. It also deletes their reports and the records of their skipped and held events.
// After an error, it can be called again.
//
// A running listener does this by itself after a week, except for a build with further categories. Call it if erased
// data must go sooner, or if the service's role does not own the builds. A rollback to a dropped build rebuilds it.
//
// A query on a read replica, or with a role that may only read, cannot record its use of a build.
func (b *Build) DropUnused(ctx context.Context, unusedFor time.Duration) (dropped []string, err error) {
	own := b.scope.builds[0]
	if unusedFor < time.Minute {
		return nil, fmt.Errorf("pgxstore: %w", invalid("DropUnused needs at least a minute, got %v", unusedFor))
	}
	if err := own.awaitReady(ctx); err != nil {
		return nil, err
	}

	dropped, _, err = own.dropUnused(ctx, unusedFor, nil)
	if err != nil {
		return dropped, fmt.Errorf("pgxstore: model %q: %w", own.model.name, err)
	}
	return dropped, nil
}

// otherBuild is a row of the catalog.
type otherBuild struct {
	Schema     string
	Partitions int
	Exists     bool
}

// dropUnused returns the unused builds that it has dropped, and those that remain. It spares the ones that follow other
// categories than the given ones, unless those are nil.
func (b *build) dropUnused(ctx context.Context, unusedFor time.Duration, categories []string) (dropped, spared []string, _ error) {
	rows, _ := b.pool.Query(ctx, `SELECT schema, partitions, to_regnamespace(schema) IS NOT NULL FROM `+b.catalog+
		` WHERE model = $1`+wasNotUsed+` AND schema <> $3 ORDER BY created`, unnamed, b.model.name, unusedFor.Milliseconds(), b.schema)
	unused, err := pgx.CollectRows(rows, pgx.RowToStructByPos[otherBuild])
	if err != nil {
		return nil, nil, fmt.Errorf("list the unused builds: %w", err)
	}

	var errs []error
	for _, other := range unused {
		if other.Exists {
			outcome, err := b.dropSchema(ctx, other.Schema, unusedFor, categories)
			if err != nil {
				errs = append(errs, fmt.Errorf("drop the build %s: %w", other.Schema, err))
			}
			if outcome == mustStay {
				spared = append(spared, other.Schema)
			}
			if outcome != isDropped {
				continue
			}
			dropped = append(dropped, other.Schema)
		}

		if err := b.forget(ctx, other); err != nil {
			errs = append(errs, fmt.Errorf("delete the streams of the dropped build %s: %w", other.Schema, err))
		}
	}
	return dropped, spared, errors.Join(errs...)
}

// dropOutcome is what has become of a schema that looked unused.
type dropOutcome int

const (
	mustStay dropOutcome = iota
	isDropped
	hasChanged // another process has begun to use it, or has dropped it
)

// dropSchema drops a build's schema if it is still unused. The lock of the catalog keeps Open from taking it meanwhile.
func (b *build) dropSchema(ctx context.Context, schema string, unusedFor time.Duration, categories []string) (dropOutcome, error) {
	outcome := mustStay
	err := b.locked(ctx, func(tx pgx.Tx) error {
		var mayDrop bool
		err := tx.QueryRow(ctx, `SELECT true`+isDroppable+` FROM `+b.catalog+` m WHERE schema = $1`+wasNotUsed+
			` AND to_regnamespace(schema) IS NOT NULL FOR UPDATE`, unnamed, schema, unusedFor.Milliseconds(), categories).Scan(&mayDrop)
		if errors.Is(err, pgx.ErrNoRows) {
			outcome = hasChanged
			return nil
		}
		if err != nil || !mayDrop {
			return err
		}

		outcome = isDropped
		_, err = tx.Exec(ctx, `SET LOCAL lock_timeout = '2s'; DROP SCHEMA `+pgx.Identifier{schema}.Sanitize()+` CASCADE`)
		return err
	})
	if err != nil {
		return mustStay, err
	}
	return outcome, nil
}

// forget deletes the streams and the row of a build without a schema. It keeps the row if a retry can delete more.
func (b *build) forget(ctx context.Context, other otherBuild) error {
	streams := []string{checkpoints.ReportPrefix + other.Schema, listener.SkippedStream(other.Schema)}
	streams = append(streams, held.StreamsOf(other.Schema, other.Partitions)...)

	var refused error
	for _, stream := range streams {
		err := b.deleteStream(ctx, stream)
		switch {
		case err == nil:
		case errkind.IsPermanent(err) && !errors.Is(err, eventstore.ErrClosed):
			refused = err
		default:
			return err
		}
	}

	_, err := b.pool.Exec(ctx, `DELETE FROM `+b.catalog+` WHERE schema = $1 AND to_regnamespace(schema) IS NULL`, unnamed, other.Schema)
	return errors.Join(refused, err)
}

// deleteStream deletes a stream if it exists. A server would also record the deletion of one that does not.
func (b *build) deleteStream(ctx context.Context, stream string) error {
	exists, err := b.client.StreamExists(ctx, stream, b.call)
	if exists {
		_, err = b.client.Delete(ctx, stream, eventstore.Any, b.call)
	}
	return err
}
