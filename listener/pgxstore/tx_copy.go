package pgxstore

import (
	"cmp"
	"context"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/base/sqlerr"
)

// copyFrom implements Tx.CopyFrom. The connection must be idle.
func (q *queue) copyFrom(ctx context.Context, into pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	into, err := q.qualify(ctx, into)
	if err != nil {
		return 0, err
	}

	// We cannot ask for the types once the rows are under way, and cached ones could make us change a valid value.
	if speaksUTF8(q.conn) {
		fields := q.tryToDescribe(ctx, tagged(selectColumns(into, columns), q.schema)).Fields
		rows = &repairingRows{CopyFromSource: rows, types: q.conn.TypeMap(), fields: fields}
	}

	rows = &recoveringRows{rows: rows}
	copied, err := q.conn.CopyFrom(ctx, into, columns, rows)
	if sqlerr.IsAbortedCopy(err) {
		// If the row source failed, return its original error. The server's error has only a copy of the message, so
		// callers could not use errors.Is, for example to detect listener.ErrStoreUnavailable.
		err = cmp.Or(rows.Err(), err)
	}
	return copied, err
}

// qualify adds the schema to the name of a build's table, because pgx caches the types of the columns under that name.
// Any other name stays as it is, such as that of a temporary table.
func (q *queue) qualify(ctx context.Context, table pgx.Identifier) (pgx.Identifier, error) {
	if q.schema == "" || len(table) != 1 {
		return table, nil
	}

	var exists bool
	qualified := pgx.Identifier{q.schema, table[0]}
	err := q.conn.QueryRow(ctx, `SELECT to_regclass($1) IS NOT NULL`, pgx.QueryExecModeExec, qualified.Sanitize()).Scan(&exists)
	if !exists {
		return table, err
	}
	return qualified, nil
}

func selectColumns(table pgx.Identifier, columns []string) string {
	quoted := make([]string, len(columns))
	for i, column := range columns {
		quoted[i] = pgx.Identifier{column}.Sanitize()
	}
	return "SELECT " + strings.Join(quoted, ", ") + " FROM " + table.Sanitize()
}

// repairingRows wraps a pgx.CopyFromSource, and replaces the values that PostgreSQL would refuse as text.
type repairingRows struct {
	pgx.CopyFromSource
	types  *pgtype.Map
	fields []pgconn.FieldDescription
	buffer []byte
}

func (r *repairingRows) Values() ([]any, error) {
	values, err := r.CopyFromSource.Values()
	if err != nil || len(values) != len(r.fields) { // pgx reports a wrong number of values
		return values, err
	}

	repaired := withReplacements(values, func(i int) any { return r.replacement(r.fields[i].DataTypeOID, values[i]) })
	if repaired == nil {
		return values, nil
	}
	return repaired, nil
}

// replacement encodes a value as pgx will: in the binary format if it can, and otherwise by way of the text format.
func (r *repairingRows) replacement(oid uint32, value any) any {
	if !mayNeedRepair(r.types, oid, value) {
		return nil
	}
	if kind, _ := contentOf(r.types, oid); kind == nestedText { // pgx cannot copy a composite value from its text format
		return nil
	}

	for _, format := range []int16{pgx.BinaryFormatCode, pgx.TextFormatCode} {
		data, err := r.types.Encode(oid, format, value, r.buffer[:0])
		if err == nil {
			r.buffer = data
			return replacement(r.types, oid, value, format, data)
		}
	}
	return nil
}

// recoveringRows wraps a pgx.CopyFromSource, and turns its panics into errors. pgx reads the source in a goroutine of
// its own, where a panic for one bad event would otherwise crash the process.
type recoveringRows struct {
	rows pgx.CopyFromSource
	err  error
}

func (r *recoveringRows) Next() (hasRow bool) {
	r.err = invoke.Handler(func() error {
		hasRow = r.rows.Next()
		return nil
	})
	return hasRow
}

func (r *recoveringRows) Values() (values []any, _ error) {
	r.err = invoke.Handler(func() (err error) {
		values, err = r.rows.Values()
		return err
	})
	return values, r.err
}

func (r *recoveringRows) Err() error { return cmp.Or(r.err, invoke.Handler(r.rows.Err)) }
