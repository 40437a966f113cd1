package sqltest

import (
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
	"github.com/goeventstore/eventstore/typed/sqlkeys"
)

func TestTheStampOfAKeyTableInSQLite(t *testing.T) { checkStamps(t, sqlite(t, usual...)) }

func TestTheStampOfAKeyTableInPostgres(t *testing.T) { checkStamps(t, postgres(t)) }

func checkStamps(t *testing.T, d database) {
	type joined struct {
		ID   string
		Name string `personal:"ID"`
	}
	events := typed.NewRegistry[joined](typed.JSON[joined]("joined"))
	db := d.open(t)
	exec := func(statement string) {
		_, err := db.ExecContext(t.Context(), statement)
		require.NoError(t, err)
	}
	keysIn := func(table string) typed.Keys {
		keys, err := sqlkeys.New(t.Context(), db, d.dialect, table)
		require.NoError(t, err)
		return keys
	}

	data := events.Personal(keysIn("right")).Encode(joined{"7", "Ann"})[0]
	require.NoError(t, data.Err())
	decode := func(keys typed.Keys) (typed.Event[joined], error) {
		return events.Personal(keys).Decode(eventstore.ResolvedEvent{Event: &eventstore.Event{Type: data.Type, JSON: true, Data: data.Data}})
	}
	requireErased := func(keys typed.Keys, why string) {
		e, err := decode(keys)
		require.NoError(t, err, why)
		require.Empty(t, e.Value.Name, why)
	}

	wrong := keysIn("wrong")
	_, err := wrong.Key(t.Context(), "7")
	require.NoError(t, err)
	for _, keys := range []typed.Keys{struct{ typed.Keys }{wrong}, typed.CachedKeys(wrong, time.Hour), wrong} {
		_, err = decode(keys)
		require.ErrorIs(t, err, typed.ErrKeyMissing)
	}
	exec(regexp.MustCompile(`drop the (index sqlkeys_stamp_[0-9a-f]{8}) `).ReplaceAllString(
		regexp.MustCompile(`drop the index \w+ `).FindString(err.Error()), "DROP $1"))
	requireErased(keysIn("wrong"), "without the stamp")

	_, err = keysIn("right").Key(t.Context(), "8")
	require.NoError(t, err)
	copied := keysIn("copied")
	exec(`INSERT INTO copied SELECT * FROM "right"`)
	for _, keys := range []typed.Keys{keysIn("right"), copied} {
		e, err := decode(keys)
		require.NoError(t, err)
		require.Equal(t, "Ann", e.Value.Name)

		require.NoError(t, keys.Erase(t.Context(), "7"))
		requireErased(keys, "after an erasure")
	}
}

func TestTheStoredFormOfAStamp(t *testing.T) {
	d := sqlite(t, usual...)
	db := d.open(t)
	_, err := db.ExecContext(t.Context(), `CREATE TABLE keys (person TEXT NOT NULL PRIMARY KEY, secret BLOB NOT NULL);
		CREATE INDEX sqlkeys_stamp_01020304 ON keys (person) WHERE 1 = 0`)
	require.NoError(t, err)

	keys, err := sqlkeys.New(t.Context(), db, d.dialect, "keys")
	require.NoError(t, err)
	key, err := keys.Key(t.Context(), "7")
	require.NoError(t, err)
	require.Equal(t, []byte{1, 2, 3, 4}, key[:4])
}
