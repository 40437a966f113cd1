package pgxstore

import (
	"cmp"
	"context"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/sqlerr"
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

	// These are reused for each row.
	row    []any
	buffer []byte
}

func (r *repairingRows) Values() ([]any, error) {
	values, err := r.CopyFromSource.Values()
	if err != nil || len(values) != len(r.fields) { // pgx reports a wrong number of values
		return values, err
	}

	r.row = append(r.row[:0], values...)
	for i, field := range r.fields {
		if mayNeedRepair(r.types, field.DataTypeOID, values[i]) {
			r.row[i] = r.storable(field.DataTypeOID, values[i])
		}
	}
	return r.row, nil
}

// storable returns what to copy for a value. It encodes the value as pgx will: in the binary format if it can, and
// otherwise by way of the text format.
func (r *repairingRows) storable(oid uint32, value any) any {
	kind, _ := contentOf(r.types, oid)
	if kind == nestedText { // pgx cannot copy a composite value from its text format
		return value
	}

	format := int16(pgx.BinaryFormatCode)
	data, err := r.types.Encode(oid, format, value, r.buffer[:0])
	if err != nil {
		format = pgx.TextFormatCode
		data, err = r.types.Encode(oid, format, value, r.buffer[:0])
	}
	if err != nil || data == nil {
		return value
	}
	r.buffer = data

	if repaired := replacement(r.types, oid, value, format, data); repaired != nil {
		return repaired
	}
	if format == pgx.BinaryFormatCode && takesJSONAsString(r.types, oid) { // so that pgx need not marshal it again
		return string(textOf(kind, data))
	}
	return value
}

// takesJSONAsString reports whether a type has one of pgx's own codecs for JSON, which send a string as it is.
func takesJSONAsString(types *pgtype.Map, oid uint32) bool {
	t, isKnown := types.TypeForOID(oid)
	if !isKnown {
		return false
	}

	switch t.Codec.(type) {
	case *pgtype.JSONCodec, *pgtype.JSONBCodec:
		return true
	default:
		return false
	}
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
