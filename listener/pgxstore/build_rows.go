package pgxstore

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// buildRows ends the batch of a query, and releases its connection, together with its rows.
type buildRows struct {
	pgx.Rows
	ctx     context.Context           //nolint:containedctx // for the tracer
	tracer  pgx.QueryTracer           // may be nil
	conn    *pgxpool.Conn             // nil once the rows are closed
	results *pgconn.MultiResultReader // nil if the query was not sent
	known   *knownQueries             // those of conn; nil if the query has failed before they were needed
	key     queryKey
	err     error
}

// noRows returns rows that only serve to be closed.
func noRows() pgx.Rows { return pgx.RowsFromResultReader(nil, nil) }

func failedRows(err error) pgx.Rows { return &buildRows{Rows: noRows(), err: err} }

func (r *buildRows) Close() {
	conn := r.conn
	if conn == nil {
		return
	}
	r.conn = nil
	defer conn.Release()

	r.Rows.Close()
	if r.results != nil {
		r.err = cmp.Or(r.Err(), r.results.Close())
	}
	if r.err != nil && r.known != nil {
		r.known.forgetAfter(r.key, r.err)
	}
	if r.tracer != nil {
		r.tracer.TraceQueryEnd(r.ctx, conn.Conn(), pgx.TraceQueryEndData{CommandTag: r.CommandTag(), Err: r.err})
	}
}

func (r *buildRows) Next() bool {
	hasRow := r.conn != nil && r.Rows.Next()
	if !hasRow {
		r.Close()
	}
	return hasRow
}

var errRowsClosed = errors.New("the rows are closed")

func (r *buildRows) Scan(into ...any) error {
	if r.conn == nil {
		return cmp.Or(r.Err(), errRowsClosed)
	}

	err := r.Rows.Scan(into...)
	if err != nil {
		r.Close()
	}
	return err
}

func (r *buildRows) Values() ([]any, error) {
	if r.conn == nil {
		return nil, cmp.Or(r.Err(), errRowsClosed)
	}

	values, err := r.Rows.Values()
	if err != nil {
		r.Close()
	}
	return values, err
}

func (r *buildRows) FieldDescriptions() []pgconn.FieldDescription {
	if r.results == nil {
		return nil
	}
	return r.Rows.FieldDescriptions()
}

func (r *buildRows) Err() error { return cmp.Or(r.err, r.Rows.Err()) }

// Conn returns nil once the rows are closed, because others may then be using the connection.
func (r *buildRows) Conn() *pgx.Conn {
	if r.conn == nil {
		return nil
	}
	return r.conn.Conn()
}

type buildRow struct{ rows pgx.Rows }

func (r buildRow) Scan(into ...any) error {
	_, err := pgx.CollectOneRow(r.rows, func(row pgx.CollectableRow) (struct{}, error) { return struct{}{}, row.Scan(into...) })
	return err
}
