package pgxstore

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/goeventstore/eventstore/internal/app/sqltx"
)

// This file adapts the statements that a Tx leaves to pgx: those of Exec, Query, QueryRow and SendBatch. pgx has no
// hook between encoding an argument and sending it. So we encode a doubtful argument once ourselves, and hand pgx
// another one if text.go finds that it needs a repair. All other arguments reach pgx as they are.

// forPgx executes the queued statements, and returns the SQL and the arguments to pass to pgx. If a queued statement
// has failed, these arguments make pgx return its error.
func (q *queue) forPgx(ctx context.Context, sql string, args []any) (string, []any) {
	if err := q.flush(); err != nil {
		return sql, []any{failure{err}}
	}
	return q.adapt(ctx, sql, args)
}

// batchForPgx is forPgx for a batch. It does not change the batch that it gets.
func (q *queue) batchForPgx(ctx context.Context, b *pgx.Batch) *pgx.Batch {
	if err := q.flush(); err != nil {
		failed := new(pgx.Batch)
		failed.Queue("", failure{err})
		return failed
	}

	adapted := *b
	adapted.QueuedQueries = make([]*pgx.QueuedQuery, 0, b.Len())
	for _, query := range b.QueuedQueries {
		sql, args := q.adapt(ctx, query.SQL, query.Arguments)
		adapted.Queue(sql, args...).Fn = query.Fn
	}
	return &adapted
}

// adapt makes a statement unique to the build, if there is one, and repairs its arguments. The connection must be idle.
func (q *queue) adapt(ctx context.Context, sql string, args []any) (string, []any) {
	options, rewriter, values := splitOptions(args)
	if rewriter != nil {
		rewritten, positional, err := rewriter.RewriteQuery(ctx, q.conn, sql, values)
		if err != nil {
			return sql, args // pgx calls the rewriter again, and reports its error
		}
		sql = rewritten
		values = positional
		args = append(options, values...)
	}

	var repaired []any
	if named, isNamed := q.named[sql]; isNamed {
		sql = named.key
		repaired = q.repairFor(named.oids, values, encodeTyped)
	} else {
		sql = tagged(sql, q.schema)
		repaired = q.repair(ctx, sql, options, values)
	}

	if repaired != nil {
		args = slices.Concat(options, repaired)
	}
	return sql, args
}

// namedStatement is a statement of Tx.Prepare.
type namedStatement struct {
	key  string   // what pgx knows it by
	oids []uint32 // the types of its parameters
}

// prepareInPgx prepares a statement for the methods that go through pgx. The connection must be idle.
func (q *queue) prepareInPgx(ctx context.Context, name, sql string) (*statement, error) {
	key := name
	text := tagged(sql, q.schema)
	if q.schema != "" && name != "" {
		// If the key is the SQL, pgx names the statement after its digest. So each build gets its own statement.
		key = text
	}

	s, err := q.conn.Prepare(ctx, key, text)
	if err != nil {
		return nil, err
	}
	if name == "" {
		return s, nil
	}

	if q.named == nil {
		q.named = make(map[string]namedStatement)
	}
	q.named[name] = namedStatement{key: key, oids: s.ParamOIDs}
	return s, nil
}

// splitOptions separates the values of a statement from the options that pgx allows in front of them.
func splitOptions(args []any) (options []any, rewriter pgx.QueryRewriter, values []any) {
	for i, arg := range args {
		switch arg := arg.(type) {
		case pgx.QueryExecMode, pgx.QueryResultFormats, pgx.QueryResultFormatsByOID:
			options = append(options, arg)
		case pgx.QueryRewriter:
			rewriter = arg
		default:
			return options, rewriter, args[i:]
		}
	}
	return options, rewriter, nil
}

// repair returns a copy of values that PostgreSQL accepts, or nil if they need no repair.
func (q *queue) repair(ctx context.Context, sql string, options, values []any) []any {
	if !slices.ContainsFunc(values, isDoubtful) {
		return nil
	}

	// Most statements need no repair, and a guess of their types shows that without a round trip.
	how := q.encodingOf(sql, options)
	guess := q.types.direct.of(sql)
	if how == encodeUntyped { // the type does not affect the bytes, and no type refuses more than jsonb does
		guess = slices.Repeat([]uint32{pgtype.JSONBOID}, len(values))
	}
	if guess != nil && q.repairFor(guess, values, how) == nil {
		return nil
	}

	// Never change a value because of a guess, which a migration can make wrong.
	oids := q.currentTypes(ctx, sql)
	if oids == nil && how == encodeUntyped { // the simple protocol allows SQL that cannot be prepared
		oids = make([]uint32, len(values))
	}
	return q.repairFor(oids, values, how)
}

// repairFor is repair for parameters of the given types. It leaves it to pgx to report arguments that do not fit.
func (q *queue) repairFor(oids []uint32, values []any, how encoding) []any {
	if len(oids) != len(values) || !speaksUTF8(q.conn) {
		return nil
	}

	types := q.conn.TypeMap()
	return withReplacements(values, func(i int) any {
		if !mayNeedRepair(types, oids[i], values[i]) {
			return nil
		}

		var s *statement
		if how == encodeTyped {
			s = &statement{ParamOIDs: oids[i : i+1]}
		}
		if q.encoder.Build(types, s, values[i:i+1]) != nil {
			return nil
		}
		return replacement(types, oids[i], values[i], q.encoder.ParamFormats[0], q.encoder.ParamValues[0])
	})
}

// mayNeedRepair is false if we need not encode a value to know that it stays as it is.
func mayNeedRepair(types *pgtype.Map, oid uint32, value any) bool {
	if !isDoubtful(value) {
		return false
	}
	kind, _ := contentOf(types, oid)
	return kind != noText
}

// isDoubtful is false for the most common values that need no repair, whatever the type of their parameter is.
func isDoubtful(value any) bool {
	switch v := value.(type) {
	case nil, bool, int, int16, int32, int64, uint, uint16, uint32, uint64, float32, float64, time.Time, time.Duration:
		return false
	case string:
		return isDoubtfulString(v)
	case *string:
		return v != nil && isDoubtfulString(*v)
	case pgtype.Text:
		return isDoubtfulString(v.String)
	case []string:
		return slices.ContainsFunc(v, isDoubtfulString)
	case []byte:
		return !isHarmless(v)
	default:
		return true
	}
}

func isDoubtfulString(s string) bool { return !sqltx.IsText(s) || strings.Contains(s, `\u`) }

// isName reports whether pgx can only take sql for the name of a prepared statement.
func isName(sql string) bool { return !strings.ContainsAny(sql, " \t\r\n$") }

// encoding says how pgx encodes the arguments of a statement.
type encoding int

const (
	encodeTyped   encoding = iota // for the types of the parameters
	encodeUntyped                 // as text, by the Go types alone
)

// encodingOf returns how pgx will encode the arguments of a statement with these options.
func (q *queue) encodingOf(sql string, options []any) encoding {
	if q.defaultMode == 0 {
		q.defaultMode = q.conn.Config().DefaultQueryExecMode
	}

	mode := q.defaultMode
	for _, option := range options {
		if chosen, ok := option.(pgx.QueryExecMode); ok {
			mode = chosen
		}
	}

	asksForTypes := mode != pgx.QueryExecModeExec && mode != pgx.QueryExecModeSimpleProtocol
	if asksForTypes || isName(sql) {
		return encodeTyped
	}
	return encodeUntyped
}

// currentTypes returns the types of a statement's parameters, for which it asks the server once in each transaction. It
// returns nil if the server does not tell.
func (q *queue) currentTypes(ctx context.Context, sql string) []uint32 {
	oids := q.described.of(sql)
	if oids != nil {
		return oids
	}

	if isName(sql) {
		const query = `SELECT parameter_types::oid[] FROM pg_catalog.pg_prepared_statements WHERE name = $1`
		_ = q.conn.QueryRow(ctx, query, pgx.QueryExecModeExec, sql).Scan(&oids) // without types, nothing is repaired
	} else {
		oids = q.tryToDescribe(ctx, sql).ParamOIDs
	}
	q.described.remember(sql, oids)
	q.types.direct.remember(sql, oids)
	return oids
}

// tryToDescribe asks the server for the types of a statement's parameters and columns, in one round trip. If that
// fails, the description is empty and the transaction is as before, so the handler gets the error of its own call.
func (q *queue) tryToDescribe(ctx context.Context, sql string) *statement {
	unknown := new(statement)
	if ctx.Err() != nil || q.conn.PgConn().TxStatus() != 'T' {
		return unknown
	}

	pipeline := q.conn.PgConn().StartPipeline(ctx)
	pipeline.SendQueryParams(`SAVEPOINT eventstore_describe`, nil, nil, nil, nil)
	pipeline.SendPrepare("", sql, nil)
	pipeline.SendPipelineSync()
	pipeline.SendQueryParams(`ROLLBACK TO eventstore_describe`, nil, nil, nil, nil)
	pipeline.SendQueryParams(`RELEASE eventstore_describe`, nil, nil, nil, nil)
	defer func() {
		// Close reads the remaining results. It must not race with the goroutine that shuts a failed connection down.
		if !q.conn.IsClosed() {
			_ = pipeline.Close()
		}
	}()

	if err := pipeline.Sync(); err != nil {
		return unknown
	}
	if _, err := pipeline.GetResults(); err != nil { // of SAVEPOINT
		return unknown
	}
	result, _ := pipeline.GetResults() // nil after an error
	if described, ok := result.(*statement); ok {
		return described
	}
	return unknown
}
