package pgxstore_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

const (
	refusedText  = "a\x00b\xff\xfe"
	repairedText = "a\uFFFDb\uFFFD"
)

type (
	titleText    string
	stringerText string
	hexText      string
	pairOfTexts  struct {
		Text string
		Data []byte
	}
)

func (s stringerText) String() string { return string(s) }

func (h hexText) Value() (driver.Value, error) { return hex.EncodeToString([]byte(h)), nil }

// textPaths has each way in which a Tx can insert a value into the column v of a table.
var textPaths = map[string]func(ctx context.Context, tx *pgxstore.Tx, table string, v any) error{
	"Queue": func(_ context.Context, tx *pgxstore.Tx, table string, v any) error {
		tx.Queue("INSERT INTO "+table+" VALUES ($1)", v)
		return nil
	},
	"Queue while rows are open": func(ctx context.Context, tx *pgxstore.Tx, table string, v any) error {
		rows, err := tx.Query(ctx, "SELECT 1")
		tx.QueueOne("INSERT INTO "+table+" VALUES (@v)", pgx.NamedArgs{"v": v})
		rows.Close()
		return err
	},
	"Exec": func(ctx context.Context, tx *pgxstore.Tx, table string, v any) error {
		return errorOf(tx.Exec(ctx, "INSERT INTO "+table+" VALUES ($1)", v))
	},
	"Query with options and named arguments": func(ctx context.Context, tx *pgxstore.Tx, table string, v any) error {
		formats := pgx.QueryResultFormats{pgx.TextFormatCode}
		rows, _ := tx.Query(ctx, "INSERT INTO "+table+" VALUES (@v) RETURNING 1", formats, pgx.StrictNamedArgs{"v": v})
		return errorOf(pgx.CollectExactlyOneRow(rows, pgx.RowTo[int]))
	},
	"QueryRow in a savepoint": func(ctx context.Context, tx *pgxstore.Tx, table string, v any) error {
		return pgx.BeginFunc(ctx, tx, func(nested pgx.Tx) error {
			return nested.QueryRow(ctx, "INSERT INTO "+table+" VALUES ($1) RETURNING 1", v).Scan(new(int))
		})
	},
	"SendBatch": func(ctx context.Context, tx *pgxstore.Tx, table string, v any) error {
		var batch pgx.Batch
		err := errors.New("the callback was not called")
		batch.Queue("INSERT INTO "+table+" VALUES ($1) RETURNING 1", v).QueryRow(func(row pgx.Row) error {
			err = row.Scan(new(int))
			return nil
		})
		closeErr := tx.SendBatch(ctx, &batch).Close()
		return errors.Join(closeErr, err)
	},
	"Prepare": func(ctx context.Context, tx *pgxstore.Tx, table string, v any) error {
		if _, err := tx.Prepare(ctx, "add_"+table, "INSERT INTO "+table+" VALUES ($1)"); err != nil {
			return err
		}
		return errorOf(tx.Exec(ctx, "add_"+table, v))
	},
	"CopyFrom": func(ctx context.Context, tx *pgxstore.Tx, table string, v any) error {
		return errorOf(tx.CopyFrom(ctx, pgx.Identifier{table}, []string{"v"}, pgx.CopyFromRows([][]any{{v}})))
	},
}

// textRoundTrip creates a table with one column of a type, and returns the text of what insert stores there.
func textRoundTrip(d *database, table, columnType string, insert func(*pgxstore.Tx) error) (stored string, _ error) {
	ctx := d.t.Context()
	d.exec(fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s (v %s)", table, columnType))
	err := d.store.InTx(ctx, checkpoint, func(tx *pgxstore.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		if err := insert(tx); err != nil {
			return at, err
		}
		return at, tx.QueryRow(ctx, "DELETE FROM "+table+" RETURNING coalesce(v::text, 'NULL')").Scan(&stored)
	})
	return stored, err
}

// useConnections gives the store connections that have gone through setUp.
func useConnections(d *database, setUp func(context.Context, *pgx.Conn) error) {
	config, err := pgxpool.ParseConfig(d.source)
	require.NoError(d.t, err)
	config.AfterConnect = setUp
	pool, err := pgxpool.NewWithConfig(d.t.Context(), config)
	require.NoError(d.t, err)
	d.t.Cleanup(pool.Close)
	d.store = openStore(d.t, pool)
}

func TestEveryMethodRepairsOnlyWhatPostgreSQLRefuses(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.exec(`CREATE DOMAIN title AS text; CREATE DOMAIN document AS jsonb; CREATE TYPE pair AS (text text, data bytea)`)
	useConnections(d, func(ctx context.Context, conn *pgx.Conn) error {
		for _, name := range []string{"document", "pair", "_pair"} { // title stays unknown to pgx
			loaded, err := conn.LoadType(ctx, name)
			if err != nil {
				return err
			}
			conn.TypeMap().RegisterType(loaded)
		}
		return nil
	})

	const (
		escapes         = `["\u0000", "\\u0000", "\\\u0000", "\ud83d", "\uDE00", "\ud83d\ud83d\ude00", "\ud83d\u0000", "\u00e9"]`
		repairedEscapes = `["�", "\\u0000", "\\�", "�", "�", "�😀", "��", "é"]`
	)
	bounded := pgtype.Array[string]{
		Elements: []string{refusedText, ""},
		Dims:     []pgtype.ArrayDimension{{Length: 2, LowerBound: -1}},
		Valid:    true,
	}
	for i, c := range []struct {
		column string
		value  any
		want   string
	}{
		{"text", refusedText, repairedText},
		{"text", new(refusedText), repairedText},
		{"text", []byte(refusedText), repairedText},
		{"text", titleText(refusedText), repairedText},
		{"text", stringerText(refusedText), repairedText},
		{"text", sql.NullString{String: refusedText, Valid: true}, repairedText},
		{"text", sql.Null[string]{V: refusedText, Valid: true}, repairedText},
		{"varchar(4)", &pgtype.Text{String: refusedText, Valid: true}, repairedText},
		{"text", pgtype.Text{String: refusedText, Valid: true}, repairedText},
		{"char(4)", refusedText, repairedText},
		{"title", refusedText, repairedText},
		{"text[]", []*string{new(""), nil, new(refusedText)}, `{"",NULL,` + repairedText + `}`},
		{"text[]", "{" + refusedText + "}", "{" + repairedText + "}"},
		{"text[]", bounded, `[-1:0]={` + repairedText + `,""}`},
		{"varchar[]", [][]titleText{{"x"}, {refusedText}}, "{{x},{" + repairedText + "}}"},
		{"pair", pairOfTexts{refusedText, []byte{0}}, "(" + repairedText + `,"\\x00")`},
		{"pair[]", []pairOfTexts{{refusedText, nil}}, `{"(` + repairedText + `,)"}`},
		{"json", `"` + refusedText + `"`, `"` + repairedText + `"`},
		{"jsonb", escapes, repairedEscapes},
		{"jsonb", []byte(escapes), repairedEscapes},
		{"jsonb", json.RawMessage(`["\u0000", 12345678901234567890.10, "` + "\xff" + `"]`), `["�", 12345678901234567890.10, "�"]`},
		{"jsonb", map[string]string{"a\x00": "b\x00"}, `{"a�": "b�"}`},
		{"jsonb", pairOfTexts{Text: "\x00"}, `{"Data": null, "Text": "�"}`},
		{"jsonb[]", []any{[]string{"\x00"}, nil, "null", 1}, `{"[\"�\"]",NULL,"null",1}`},
		{"document", map[string]string{"a": "\x00"}, `{"a": "�"}`},

		// PostgreSQL accepts these as they are.
		{"text", escapes, escapes},
		{"text", hexText(refusedText), "610062fffe"},
		{"text", sql.NullString{String: refusedText}, "NULL"},
		{"text", titleText(""), ""},
		{"text[]", []string{`\u0000`}, `{"\\u0000"}`},
		{"text[]", []string{}, "{}"},
		{"json", escapes, escapes},
		{"json", []string{"\x00"}, `["\u0000"]`},
		{"json[]", []string{`"\u0000"`}, `{"\"\\u0000\""}`},
		{"jsonb", map[string]int{"a": 1}, `{"a": 1}`},
		{"jsonb", map[string]int(nil), "NULL"},
		{"bytea", []byte(refusedText), `\x610062fffe`},
		{"bytea[]", [][]byte{{0, 0xff}}, `{"\\x00ff"}`},
		{"bigint[]", []int{0, 255}, "{0,255}"},
		{"pair", pairOfTexts{"a", []byte{0, 0xff}}, `(a,"\\x00ff")`},
	} {
		table := fmt.Sprint("t", i)
		for path, insert := range textPaths {
			isComposite := strings.HasPrefix(c.column, "pair")
			if path == "CopyFrom" && isComposite && strings.Contains(c.want, repairedText) { // a documented limit
				continue
			}

			before := fmt.Sprintf("%#v", c.value)
			stored, err := textRoundTrip(d, table, c.column, func(tx *pgxstore.Tx) error {
				return insert(t.Context(), tx, table, c.value)
			})
			require.NoError(t, err, "%s of %s as %s", path, before, c.column)
			assert.Equal(t, c.want, stored, "%s of %s as %s", path, before, c.column)
			assert.Equal(t, before, fmt.Sprintf("%#v", c.value), "the caller's memory")
		}
	}
}

// The server is the judge: a Tx stores what it accepts unchanged, and whatever it refuses with U+FFFD.
func TestRandomTextAgreesWithTheServer(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	pieces := []string{"a", "u0000", `\\`, `\"`, `\u0000`, `\u0041`, `\ud83d`, `\uDBFF`, `\ude00`, "é", "😀", "\x00", "\xc3", "\xed\xa0\x80"}
	random := rand.New(rand.NewPCG(1, 2))
	for range 80 {
		text := ""
		for range 1 + random.IntN(3) {
			text += pieces[random.IntN(len(pieces))]
		}
		text = `"` + text + `"`

		for _, column := range []string{"json", "jsonb"} {
			var plain, stored string
			query := "SELECT $1::" + column + "::text"
			refusal := d.pool.QueryRow(t.Context(), query, text).Scan(&plain)
			require.NoError(t, d.inTx(func(tx *pgxstore.Tx) {
				require.NoError(t, tx.QueryRow(t.Context(), query, text).Scan(&stored), "%q as %s", text, column)
			}))

			if refusal == nil {
				require.Equal(t, plain, stored, "%q as %s", text, column)
			} else {
				require.Contains(t, stored, "\uFFFD", "%q as %s", text, column)
			}
		}
	}
}

func TestTextIsRepairedInEveryModeOfPgx(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	for _, mode := range []string{"cache_describe", "describe_exec", "exec", "simple_protocol"} {
		d.store = openStore(t, openPool(t, d.source+" default_query_exec_mode="+mode))
		for i, c := range []struct {
			column string
			value  any
			want   string
		}{
			{"text", sql.NullString{String: refusedText, Valid: true}, repairedText},
			{"text", `"\u0000"`, `"\u0000"`},
			{"text[]", []string{refusedText}, "{" + repairedText + "}"},
			{"jsonb", `"\u0000"`, `"�"`},
			{"bytea", []byte{0, 0xff}, `\x00ff`},
		} {
			table := fmt.Sprint("t", i)
			for path, insert := range textPaths {
				stored, err := textRoundTrip(d, table, c.column, func(tx *pgxstore.Tx) error {
					return insert(t.Context(), tx, table, c.value)
				})
				require.NoError(t, err, "%s as %s in mode %s", path, c.column, mode)
				assert.Equal(t, c.want, stored, "%s as %s in mode %s", path, c.column, mode)
			}
		}
	}
}

func TestRepairKeepsTheOtherStatementsOfTheSimpleProtocol(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	for value, want := range map[string]string{`\u0000`: `\u0000`, refusedText: repairedText} {
		stored, err := textRoundTrip(d, "texts", "text", func(tx *pgxstore.Tx) error {
			const twoStatements = "SELECT 1; INSERT INTO texts VALUES ($1)" // which the server cannot describe
			return errorOf(tx.Exec(t.Context(), twoStatements, pgx.QueryExecModeSimpleProtocol, value))
		})
		require.NoError(t, err)
		require.Equal(t, want, stored)
	}
}

func TestTextIsRepairedForAStatementThatThePoolHasPrepared(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.exec("CREATE TABLE documents (v jsonb)")
	useConnections(d, func(ctx context.Context, conn *pgx.Conn) error {
		return errorOf(conn.Prepare(ctx, "add", "INSERT INTO documents VALUES ($1)"))
	})

	stored, err := textRoundTrip(d, "documents", "jsonb", func(tx *pgxstore.Tx) error {
		return errorOf(tx.Exec(t.Context(), "add", []string{"\x00"}))
	})
	require.NoError(t, err)
	require.Equal(t, `["�"]`, stored)
}

func TestAStringForByteaIsNeverRepaired(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	for path, insert := range textPaths {
		stored, err := textRoundTrip(d, "blobs", "bytea", func(tx *pgxstore.Tx) error {
			return insert(t.Context(), tx, "blobs", refusedText)
		})
		require.Error(t, err, "%s has stored %q", path, stored)
	}
}

func TestAnotherEncodingKeepsItsBytes(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.store = openStore(t, openPool(t, d.source+" client_encoding=LATIN1"))
	for path, insert := range textPaths {
		stored, err := textRoundTrip(d, "texts", "text", func(tx *pgxstore.Tx) error {
			return insert(t.Context(), tx, "texts", "caf\xe9")
		})
		require.NoError(t, err, path)
		require.Equal(t, "caf\xe9", stored, path)
	}
}

func TestRepairFollowsAMigration(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.store = openStore(t, openPool(t, d.source+" default_query_exec_mode=describe_exec"))
	insertAs := func(columnType string) (string, error) {
		return textRoundTrip(d, "documents", columnType, func(tx *pgxstore.Tx) error {
			return textPaths["Exec"](t.Context(), tx, "documents", []string{"\x00"})
		})
	}
	requireStored := func(columnType, want string) {
		t.Helper()
		stored, err := insertAs(columnType)
		require.NoError(t, err)
		require.Equal(t, want, stored)
	}

	requireStored("jsonb", `["�"]`)
	d.exec("DROP TABLE documents")
	requireStored("json", `["\u0000"]`)

	d.exec("DROP TABLE documents")
	_, _ = insertAs("jsonb") // the store may still expect json, and then the listener tries again
	requireStored("jsonb", `["�"]`)
}

func TestExaminingArgumentsLeavesErrorsToPgx(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	ctx := t.Context()
	for statement, want := range map[string]string{
		"SELECT $1::text FROM missing": `relation "missing" does not exist`,
		"SELECT $1::text, $2::text":    "mismatched param and argument count",
	} {
		require.NoError(t, d.inTx(func(tx *pgxstore.Tx) {
			err := pgx.BeginFunc(ctx, tx, func(nested pgx.Tx) error { return errorOf(nested.Exec(ctx, statement, refusedText)) })
			require.ErrorContains(t, err, want)

			err = pgx.BeginFunc(ctx, tx, func(pgx.Tx) error { return textPaths["CopyFrom"](ctx, tx, "missing", 1) })
			require.ErrorContains(t, err, `relation "missing" does not exist`)
			require.ErrorContains(t, errorOf(tx.Exec(ctx, "SELECT @a", pgx.StrictNamedArgs{})), "rewrite query failed")
		}))
	}
}

func BenchmarkArguments(b *testing.B) {
	postgres.Need(b)
	require.NoError(b, startShared())
	ctx := b.Context()
	pool, err := pgxpool.New(ctx, shared.Source("postgres"))
	require.NoError(b, err)
	defer pool.Close()
	require.NoError(b, errorOf(pool.Exec(ctx, "CREATE TABLE IF NOT EXISTS arguments (id bigint, title text, tags text[], doc jsonb)")))
	require.NoError(b, pgxstore.CreateTable(ctx, pool, "argument_checkpoints"))
	store, err := pgxstore.New(ctx, pool, "argument_checkpoints")
	require.NoError(b, err)

	const insert = "INSERT INTO arguments VALUES ($1, $2, $3, $4)"
	title := strings.Repeat("a vase ", 10)
	row := []any{1, title, []string{"old", "blue", "glass"}, pairOfTexts{Text: title}}
	columns := []string{"id", "title", "tags", "doc"}
	for name, send := range map[string]func(tx *pgxstore.Tx, n int) error{
		"Queue": func(tx *pgxstore.Tx, n int) error {
			for range n {
				tx.Queue(insert, row...)
			}
			return nil
		},
		"Exec": func(tx *pgxstore.Tx, n int) (err error) {
			for i := 0; i < n && err == nil; i++ {
				_, err = tx.Exec(ctx, insert, row...)
			}
			return err
		},
		"CopyFrom": func(tx *pgxstore.Tx, n int) error {
			rows := pgx.CopyFromSlice(n, func(int) ([]any, error) { return row, nil })
			return errorOf(tx.CopyFrom(ctx, pgx.Identifier{"arguments"}, columns, rows))
		},
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			require.NoError(b, store.InTx(ctx, checkpoint, func(tx *pgxstore.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
				tx.Queue("TRUNCATE arguments")
				return at, send(tx, b.N)
			}))
		})
	}
}
