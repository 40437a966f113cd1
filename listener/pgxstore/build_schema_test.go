package pgxstore_test

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// addOthers creates what belongs to the rest of an application, on the search path.
func (l *library) addOthers() {
	l.exec(`CREATE TABLE rooms (id text PRIMARY KEY) PARTITION BY HASH (id);
		CREATE TABLE all_rooms PARTITION OF rooms FOR VALUES WITH (MODULUS 1, REMAINDER 0);
		CREATE TABLE audit (line text);
		CREATE TABLE prices (cents int);
		CREATE VIEW tariff AS TABLE prices;
		CREATE SEQUENCE tickets;
		CREATE TYPE mood AS ENUM ('calm');
		CREATE FUNCTION fee() RETURNS int RETURN 1;
		CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO audit VALUES ('x'); RETURN NEW; END $$;
		INSERT INTO rooms VALUES ('hall')`)
}

func TestDDLStaysInItsBuild(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.addOthers()

	for ddl, want := range map[string]string{
		`DROP TABLE IF EXISTS audit`:                                          "not its own",
		`DROP TYPE IF EXISTS mood`:                                            "not its own",
		`DROP FUNCTION IF EXISTS fee`:                                         "not its own",
		`ALTER TABLE audit ADD n int`:                                         "audit",
		`TRUNCATE audit`:                                                      "audit",
		`INSERT INTO audit VALUES ('a')`:                                      "audit",
		`CREATE INDEX ON audit (line)`:                                        "audit_line_idx",
		`CREATE TRIGGER t AFTER INSERT ON audit EXECUTE FUNCTION note()`:      "trigger t",
		`CREATE TABLE @.shelves ()`:                                           "shelves",
		`CREATE VIEW @.shelves AS SELECT 1`:                                   "shelves",
		`CREATE TYPE @.size AS ENUM ()`:                                       "size",
		`CREATE OR REPLACE FUNCTION @.fee() RETURNS int RETURN 2`:             "fee",
		`CREATE SCHEMA @_more CREATE TABLE shelves ()`:                        "shelves",
		`DO $$ BEGIN EXECUTE 'CREATE TABLE @.shelves ()'; END $$`:             "shelves",
		`SET LOCAL search_path = @`:                                           "search path",
		`SELECT set_config('search_path', '@', false); CREATE TABLE loans ()`: "search path",
	} {
		_, err := books(1, booksDDL+strings.ReplaceAll(ddl, "@", l.schema)).Open(l.ctx, l.client, l.pool, listener.Config{})
		require.ErrorIs(t, err, eventstore.ErrArgument, ddl)
		require.ErrorContains(t, err, want, ddl)
	}
	require.Error(t, errorOf(books(1, `END;`+booksDDL).Open(l.ctx, l.client, l.pool, listener.Config{})))

	require.Empty(t, l.texts(l.pool, `SELECT schema FROM read_models`))
	require.Equal(t, []string{"1 calm 0"}, l.texts(l.pool, `SELECT fee() || ' ' || 'calm'::mood || ' ' || count(*) FROM audit`))
}

func TestDDLMayDoAnythingWithinItsBuild(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.addOthers()

	l.open(books(1, `DROP TABLE IF EXISTS books; SET LOCAL lock_timeout = '1s';`+booksDDL+`
		BEGIN; CREATE TABLE shelves (id serial, room text REFERENCES rooms, feels mood, fee int DEFAULT fee()); COMMIT;
		CREATE TABLE audit (line text); INSERT INTO audit SELECT id FROM rooms;
		CREATE TRIGGER t AFTER INSERT ON books EXECUTE FUNCTION note();
		CREATE TABLE loans (n int) PARTITION BY HASH (n); CREATE TABLE all_loans PARTITION OF loans FOR VALUES WITH (MODULUS 1, REMAINDER 0);
		CREATE FUNCTION fee() RETURNS int BEGIN ATOMIC SELECT 2; END; CREATE MATERIALIZED VIEW fees AS SELECT fee();
		CREATE TYPE size AS ENUM ('a'); CREATE TABLE gone (s size); DROP TABLE gone; DROP TYPE size;
		CREATE TEMP TABLE scratch (n int) ON COMMIT DROP; COMMENT ON TABLE books IS 'books'; GRANT SELECT ON books TO PUBLIC;
		ALTER TABLE books ALTER title TYPE varchar(100), ADD CHECK (loans >= 0) -- no semicolon`), listener.Config{})
}

func TestDDLMayUseTheTemporarySchemaOfAnEarlierSession(t *testing.T) {
	t.Parallel()
	l := newLibraryOn(t, postgres.Run(t)) // on a server of its own, the next session gets the slot of the last one

	for version := 1; version <= 4; version++ {
		session := l.with("pool_max_conns=1")
		session.open(books(version, booksDDL+`CREATE TEMP TABLE scratch (n int) ON COMMIT DROP`), listener.Config{})
		session.pool.Close()
	}
}

func TestAnEventTriggerMayRecordTheDDL(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.exec(`CREATE DATABASE ` + l.schema)
	l = l.with("dbname=" + l.schema + " options=-csearch_path=public")
	l.exec(`CREATE TABLE audit (id serial, tag text);
		CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO public.audit (tag) VALUES (tg_tag); END $$;
		CREATE EVENT TRIGGER notes ON ddl_command_end WHEN TAG IN ('CREATE TABLE', 'CREATE INDEX') EXECUTE FUNCTION note()`)

	l.open(books(1, booksDDL+`CREATE INDEX ON books (title)`), listener.Config{})
	require.Contains(t, l.texts(l.pool, `SELECT tag FROM audit`), "CREATE INDEX")
	require.ErrorIs(t, errorOf(books(1, booksDDL+`TRUNCATE audit`).Open(l.ctx, l.client, l.pool, listener.Config{})), eventstore.ErrArgument)
}

func TestAnExtensionBelongsToTheDatabase(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.write("book-1", Shelved{"Emma"})

	for version := 1; version <= 2; version++ {
		b, _ := l.run(books(version, `CREATE EXTENSION citext;`+strings.Replace(booksDDL, "title text", "title citext", 1)))
		require.Equal(t, []string{"1"}, l.texts(b, `SELECT id FROM books WHERE title = $1`, "eMMA"))
	}
	l.exec(`DROP EXTENSION citext CASCADE`) // for the next run of the test
}

func TestAHandlerStaysInItsBuild(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.addOthers()
	l.write("book-1", Shelved{"Emma"})
	const ddl = booksDDL + `CREATE TABLE shelves (room text REFERENCES rooms); CREATE VIEW fees AS TABLE tariff;
		CREATE TABLE noted (n serial); CREATE TRIGGER t AFTER INSERT ON noted EXECUTE FUNCTION note()`

	type work = func(context.Context, *pgxstore.Tx) error
	queue := func(sql string) work {
		return func(_ context.Context, tx *pgxstore.Tx) error {
			tx.Queue(sql)
			return nil
		}
	}
	exec := func(sql string) work {
		return func(ctx context.Context, tx *pgxstore.Tx) error { return errorOf(tx.Conn().Exec(ctx, sql)) }
	}
	copyToAudit := func(ctx context.Context, tx *pgxstore.Tx) error {
		return errorOf(tx.CopyFrom(ctx, pgx.Identifier{l.schema, "audit"}, []string{"line"}, pgx.CopyFromRows([][]any{{"a"}})))
	}

	for i, c := range []struct {
		do   work
		used string // "" if the handler may do that
	}{
		{queue(`INSERT INTO audit VALUES ('a')`), `writes the tables ["audit"]`},
		{queue(`INSERT INTO ` + l.schema + `.audit VALUES ('a')`), `writes the tables ["audit"]`},
		{exec(`SELECT count(*) FROM audit, tickets`), `reads the tables ["audit" "tickets"]`},
		{copyToAudit, `writes the tables ["audit"]`},
		{queue(`INSERT INTO noted DEFAULT VALUES`), `writes the tables ["audit"]`},
		{queue(`SELECT nextval('tickets')`), `writes the tables ["tickets"]`},
		{queue(`INSERT INTO prices VALUES (1)`), `writes the tables ["prices"]`},
		{queue(`INSERT INTO shelves VALUES ('hall')`), ""},
		{exec(`SELECT * FROM fees, pg_tables, information_schema.schemata LIMIT 1`), ""},
		{exec(`CREATE TEMP TABLE scratch (n int PRIMARY KEY) ON COMMIT DROP; INSERT INTO scratch VALUES (fee())`), ""},
	} {
		model := books(i+1, ddl).On(func(ctx context.Context, tx *pgxstore.Tx, _ typed.Event[Shelved]) error { return c.do(ctx, tx) })
		b := l.open(model, listener.Config{OnFailure: listener.RetryThenStop(1)})
		if c.used == "" {
			stop := l.start(b)
			require.Equal(t, []string{"Emma 0"}, l.texts(b, allBooks), i)
			stop()
			continue
		}

		err := b.Listener.Run(l.ctx)
		require.ErrorAs(t, err, new(*listener.HandlerError), i)
		require.ErrorContains(t, err, "a handler "+c.used, i)
	}
	require.Empty(t, l.texts(l.pool, `SELECT line FROM audit UNION SELECT cents::text FROM prices`))
}
