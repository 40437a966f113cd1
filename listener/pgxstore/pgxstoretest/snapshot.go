package pgxstoretest

import (
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// snapshot has the rows of all tables of a build, in any order.
type snapshot []*row

// row is a row of a table. The snapshots of one run share their equal rows, so those have the same address.
type row struct {
	table string
	cells []cell
}

type cell struct {
	column string // with its table, as in lots.title
	value  string // NULL, or the quoted text of the value
	hash   uint64 // of the value
}

func (r *row) String() string {
	parts := []string{r.table}
	for _, c := range r.cells {
		parts = append(parts, strings.TrimPrefix(c.column, r.table+".")+"="+shorten(c.value, maxValueText))
	}
	return strings.Join(parts, " ")
}

// digest identifies the rows, apart from the columns that are left out.
func (s snapshot) digest(leftOut map[string]instability) string {
	lines := make([]string, len(s))
	for i, r := range s {
		parts := []string{strconv.QuoteToASCII(r.table)}
		for _, c := range r.cells {
			if leftOut[c.column] == "" {
				parts = append(parts, c.value)
			}
		}
		lines[i] = strings.Join(parts, " ")
	}

	slices.Sort(lines)
	return digest(strings.Join(lines, "\n"))
}

// seed is the same for all runs, so that their checksums can be compared.
var seed = maphash.MakeSeed()

// columnSums returns a checksum of the values of each column, which does not depend on the order of the rows.
func (s snapshot) columnSums() map[string]uint64 {
	sums := make(map[string]uint64)
	for _, r := range s {
		for _, c := range r.cells {
			sums[c.column] += c.hash
		}
	}
	return sums
}

// snapshotter reads the tables of a build.
type snapshotter struct {
	schema string
	known  map[string]*row // by table and values
}

func newSnapshotter(schema string) *snapshotter {
	return &snapshotter{schema: schema, known: make(map[string]*row)}
}

// listTables finds all relations of a schema that hold rows themselves. A handler can create more, such as partitions.
const listTables = `SELECT relname::text FROM pg_catalog.pg_class WHERE relnamespace = $1::text::regnamespace
	AND relkind IN ('r', 'm') AND relispopulated AND relname <> '_checkpoints'`

func (s *snapshotter) take(ctx context.Context, tx *pgxstore.Tx) (snapshot, error) {
	rows, _ := tx.Query(ctx, listTables, s.schema) // the rows have the error too
	tables, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("list the tables: %w", err)
	}

	var taken snapshot
	for _, table := range tables {
		// This mode returns all values as text, so their types need not be known.
		rows, _ := tx.Query(ctx, "SELECT * FROM ONLY "+pgx.Identifier{s.schema, table}.Sanitize(), pgx.QueryExecModeExec)
		taken, err = pgx.AppendRows(taken, rows, func(r pgx.CollectableRow) (*row, error) { return s.rowOf(table, r), nil })
		if err != nil {
			return nil, fmt.Errorf("read the table %q: %w", table, err)
		}
	}
	return taken, nil
}

func (s *snapshotter) rowOf(table string, from pgx.CollectableRow) *row {
	identity := []byte(table)
	for _, value := range from.RawValues() {
		identity = append(identity, 0) // which text cannot contain
		if value != nil {
			identity = append(identity, '=')
			identity = append(identity, value...)
		}
	}
	if r := s.known[string(identity)]; r != nil {
		return r
	}

	r := &row{table: table}
	for i, value := range from.RawValues() {
		c := cell{column: table + "." + from.FieldDescriptions()[i].Name, value: "NULL"}
		if value != nil {
			c.value = strconv.QuoteToASCII(string(value)) // what Quote escapes depends on the release of Go
		}
		c.hash = maphash.String(seed, c.value)
		r.cells = append(r.cells, c)
	}
	s.known[string(identity)] = r
	return r
}
