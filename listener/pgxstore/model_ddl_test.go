package pgxstore

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

const sampleDDL = `CREATE EXTENSION pg_trgm;
CREATE TABLE Lots (id text PRIMARY KEY, "Title" text DEFAULT 'It''s; -- new', Änderung int);
CREATE FUNCTION f() RETURNS int AS $f$
  SELECT 1; $$ $f$ LANGUAGE sql`

// The canonical form is a stored format, so this text never changes.
func TestTheCanonicalFormOfDDL(t *testing.T) {
	parsed, err := parseDDL(sampleDDL)
	require.NoError(t, err)
	require.Equal(t, `create extension pg_trgm
create table lots ( id text primary key , "Title" text default 'It''s; -- new' , Änderung int )
create function f ( ) returns int as $f$
  SELECT 1; $$ $f$ language sql
`, parsed.canonical)
	require.Equal(t, "CREATE EXTENSION IF NOT EXISTS pg_trgm;", parsed.extensions)
	require.Equal(t, strings.TrimPrefix(sampleDDL, "CREATE EXTENSION pg_trgm;"), parsed.script)
}

func TestDDLAsPeopleSaveIt(t *testing.T) {
	want, err := parseDDL(sampleDDL)
	require.NoError(t, err)

	for _, variant := range []string{
		"\ufeff" + sampleDDL,
		strings.ReplaceAll(sampleDDL, "\n", "\r\n"),
		strings.ReplaceAll(sampleDDL, "\n", "\r"),
		sampleDDL + ";\n\n",
		sampleDDL + " -- the end",
		"/* it's /* nested; */ isn't it */" + sampleDDL,
		"BEGIN TRANSACTION;" + sampleDDL + ";;COMMIT;",
		strings.ReplaceAll(sampleDDL, "CREATE", "\tcreate\n"),
	} {
		got, err := parseDDL(variant)
		require.NoError(t, err, variant)
		require.Equal(t, want.canonical, got.canonical, variant)
	}
}

func TestEachEditOfDDLCounts(t *testing.T) {
	want, err := parseDDL(sampleDDL)
	require.NoError(t, err)

	for old, edited := range map[string]string{"Title": "title", "It''s": "it''s", "-- new": "-- old", "Ä": "ä", "SELECT 1": "SELECT 2"} {
		got, err := parseDDL(strings.Replace(sampleDDL, old, edited, 1))
		require.NoError(t, err)
		require.NotEqual(t, want.canonical, got.canonical, edited)
	}
}

func TestUnreadableDDLNamesItsCause(t *testing.T) {
	for sql, want := range map[string]string{
		"\xff\xfeC\x00R\x00":                   "UTF-8",
		"CREATE TABLE caf\xe9 ()":              "UTF-8",
		strings.Repeat(" ", maxDDL+1):          "the limit is",
		"SELECT 'a":                            "does not close",
		`SELECT "a`:                            "does not close",
		"SELECT $a$ $b$":                       "does not close",
		"/* /* */":                             "does not close",
		"SET statement_timeout = 0; SELECT 1;": "set statement_timeout",
	} {
		_, err := parseDDL(sql)
		require.ErrorIs(t, err, eventstore.ErrArgument, want)
		require.ErrorContains(t, err, want)
	}
}

func FuzzParseDDL(f *testing.F) {
	f.Add(sampleDDL)
	f.Fuzz(func(t *testing.T, sql string) {
		parsed, err := parseDDL(sql)
		if err != nil {
			require.ErrorIs(t, err, eventstore.ErrArgument)
			return
		}

		commented, err := parseDDL("/**/" + strings.TrimPrefix(sql, "\ufeff"))
		require.NoError(t, err)
		require.Equal(t, parsed.canonical, commented.canonical)
	})
}
