package pgxstore

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/goeventstore/eventstore/internal/app/sqlerr"
)

// This file sends a query together with its search path. A batch of pgx cannot do that, because it prepares its
// statements before it executes the first, and so would look for the tables in the wrong schema.

// enterStatement returns a statement that sets the search path of some builds, and forbids writes. That lasts until the
// end of the transaction, which for a batch is its own end. It fails if a schema was dropped, which the search path
// would silently skip.
func enterStatement(schemas []string, basePath string) string {
	path := literal(strings.Join(schemas, ", ") + ", " + basePath)
	calls := []string{`set_config('search_path', ` + path + `, true) || set_config('transaction_read_only', 'on', true)`}
	for _, schema := range schemas {
		calls = append(calls, `regnamespacein('`+schema+`')`)
	}
	return "SELECT " + strings.Join(calls, " IS NULL OR ") + " IS NULL" // a result of one byte is the cheapest to send
}

// query implements Build.Query, once the builds are ready.
func (s *scope) query(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
	own := s.builds[0]
	conn, err := own.pool.Acquire(ctx)
	if err != nil {
		return failedRows(err), err
	}

	if own.tracer != nil {
		ctx = own.tracer.TraceQueryStart(ctx, conn.Conn(), pgx.TraceQueryStartData{SQL: sql, Args: args})
	}
	rows := &buildRows{Rows: noRows(), ctx: ctx, conn: conn, tracer: own.tracer}

	isSent := false
	defer func() { // deferred, because a method of an argument may panic
		if !isSent {
			rows.Close()
		}
	}()
	rows.err = s.send(ctx, rows, sql, args)
	isSent = rows.err == nil
	return rows, rows.err
}

func (s *scope) send(ctx context.Context, rows *buildRows, sql string, args []any) (err error) {
	conn := rows.conn.Conn()
	_, rewriter, args := splitOptions(args)
	if rewriter != nil {
		if sql, args, err = rewriter.RewriteQuery(ctx, conn, sql, args); err != nil {
			return err
		}
	}

	rows.known = queriesOf(conn, s.builds[0].mayPrepare)
	rows.key = queryKey{s.schemas, sql}
	err = s.sendOnce(ctx, rows, args)
	if sqlerr.IsMisplaced(err) { // a pooler has changed the session, or somebody has deallocated its statements
		*rows.known = knownQueries{}
		err = s.sendOnce(ctx, rows, args)
	}
	return err
}

func (s *scope) sendOnce(ctx context.Context, rows *buildRows, args []any) error {
	conn := rows.conn.Conn()
	enter, err := s.describe(ctx, conn, rows.known, queryKey{sql: s.enter})
	if err != nil {
		return err
	}
	query, err := s.describe(ctx, conn, rows.known, rows.key)
	if err != nil {
		return err
	}

	encoded := &rows.known.encoder
	if err := encodeArgs(encoded, conn, query, args); err != nil {
		return err
	}

	var batch pgconn.Batch
	addToBatch(&batch, enter, new(pgx.ExtendedQueryBuilder))
	addToBatch(&batch, query, encoded)
	results := conn.PgConn().ExecBatch(ctx, &batch)
	if results.NextResult() {
		_, _ = results.ResultReader().Close() // an error ends the batch
	}
	if !results.NextResult() {
		return results.Close()
	}

	rows.Rows = pgx.RowsFromResultReader(conn.TypeMap(), results.ResultReader())
	rows.results = results
	return nil
}

func addToBatch(batch *pgconn.Batch, s *statement, args *pgx.ExtendedQueryBuilder) {
	if s.Name == "" {
		batch.ExecParams(s.SQL, args.ParamValues, s.ParamOIDs, args.ParamFormats, args.ResultFormats)
		return
	}
	batch.ExecStatement(s, args.ParamValues, args.ParamFormats, args.ResultFormats)
}

// describe returns the types of a query. It prepares one that the connection has not seen, in one round trip.
func (s *scope) describe(ctx context.Context, conn *pgx.Conn, known *knownQueries, key queryKey) (*statement, error) {
	if described := known.byKey[key]; described != nil {
		return described, nil
	}

	sql := withSchemas(key.sql, key.schemas)
	name := known.nameFor(key, sql)
	pipeline := conn.PgConn().StartPipeline(ctx)
	pipeline.SendQueryParams(s.enter, nil, nil, nil, nil)
	pipeline.SendPrepare(name, sql, nil)

	described, err := describedIn(pipeline)
	if !conn.IsClosed() { // otherwise pgx is still using the pipeline's buffers
		err = cmp.Or(err, pipeline.Close())
	}
	if err != nil {
		return nil, err
	}

	described.Name = name
	described.SQL = sql
	known.remember(key, described)
	return described, nil
}

// describedIn sends a pipeline, and returns its first description of a statement.
func describedIn(pipeline *pgconn.Pipeline) (*statement, error) {
	for err := pipeline.Sync(); ; {
		if err != nil {
			return nil, err
		}

		var result any
		switch result, err = pipeline.GetResults(); result := result.(type) {
		case *statement:
			if err == nil {
				return result, nil
			}
		case *pgconn.ResultReader:
			_, err = result.Close()
		default:
			err = cmp.Or(err, fmt.Errorf("the database has sent a %T instead of the types of a query", result))
		}
	}
}

// queryKey identifies a query, whose types depend on the builds that it sees.
type queryKey struct{ schemas, sql string }

// knownQueries has the types of the queries that one connection has seen.
type knownQueries struct {
	byKey     map[queryKey]*statement // nil for one that was outdated, and whose name is still taken
	namesLeft int                     // how many more may be prepared under a name, which lets the server keep their plan
	encoder   pgx.ExtendedQueryBuilder
}

func queriesOf(conn *pgx.Conn, mayPrepare bool) *knownQueries {
	const key = "github.com/goeventstore/eventstore/listener/pgxstore"

	data := conn.PgConn().CustomData()
	known, ok := data[key].(*knownQueries)
	if !ok {
		known = new(knownQueries)
		if mayPrepare {
			known.namesLeft = maxStatements / 2
		}
		data[key] = known
	}
	return known
}

// nameFor returns the name under which to prepare a query, or "" if it must have none.
func (k *knownQueries) nameFor(key queryKey, sql string) string {
	if _, wasSeen := k.byKey[key]; wasSeen || k.namesLeft == 0 {
		return ""
	}
	return "eventstore_query_" + digest(sql)
}

func (k *knownQueries) remember(key queryKey, s *statement) {
	if s.Name != "" {
		k.namesLeft--
	}
	if k.byKey == nil || len(k.byKey) >= maxStatements {
		k.byKey = make(map[queryKey]*statement)
	}
	k.byKey[key] = s
}

// forgetAfter forgets a query whose error may mean that a table outside the build has changed.
func (k *knownQueries) forgetAfter(key queryKey, err error) {
	const otherColumns = "08P01"

	isOutdated := sqlerr.MayBeOutdated(err) || sqlerr.State(err) == otherColumns
	if isOutdated && k.byKey[key] != nil {
		k.byKey[key] = nil
	}
}
