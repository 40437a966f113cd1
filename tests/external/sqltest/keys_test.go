package sqltest

import (
	"crypto/rand"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/typed"
	"github.com/goeventstore/eventstore/typed/sqlkeys"
)

// keysIn tests the keys of personal data in a database that several processes use.
func keysIn(t *testing.T, d database) {
	t.Helper()
	var group sync.WaitGroup
	got := make([]typed.Key, 10)
	for i := range got {
		db := d.open(t)
		group.Go(func() {
			keys, err := sqlkeys.New(t.Context(), db, d.dialect, "person_keys")
			require.NoError(t, err)
			got[i], err = keys.Key(t.Context(), "7")
			require.NoError(t, err)
		})
	}
	group.Wait()
	for _, k := range got {
		require.Equal(t, got[0], k)
	}
	db := d.open(t)
	keys, err := sqlkeys.New(t.Context(), db, d.dialect, "person_keys")
	require.NoError(t, err)
	_, err = db.ExecContext(t.Context(), `INSERT INTO person_keys (person, secret) SELECT 'copy', secret FROM person_keys WHERE person = '7'`)
	require.NoError(t, err, "the names of the columns never change")
	stored, found, err := keys.Find(t.Context(), "copy")
	require.NoError(t, err)
	require.True(t, found)
	require.Equal(t, got[0], stored)
	require.NoError(t, keys.Erase(t.Context(), "7"))
	require.NoError(t, keys.Erase(t.Context(), "nobody"))
	_, found, err = keys.Find(t.Context(), "7")
	require.NoError(t, err)
	require.False(t, found)
	again, err := keys.Key(t.Context(), "7")
	require.NoError(t, err)
	require.NotEqual(t, got[0], again)
}

func TestKeysInSQLite(t *testing.T) {
	t.Parallel()
	keysIn(t, sqlite(t, "journal_mode(wal)")) // the busy_timeout is 0
}

func TestKeysInPostgres(t *testing.T) {
	t.Parallel()
	keysIn(t, postgres(t))
}

func TestKeysRefuseOtherDatabases(t *testing.T) {
	db := sqlite(t).open(t)
	_, err := sqlkeys.New(t.Context(), db, 0, "k")
	require.ErrorIs(t, err, eventstore.ErrArgument)
	_, err = sqlkeys.New(t.Context(), db, sqlstore.SQLite, `k" (`)
	require.ErrorIs(t, err, eventstore.ErrArgument)
}

func TestAPersonThatPostgresRefusesIsNoOutage(t *testing.T) {
	t.Parallel()
	keys, err := sqlkeys.New(t.Context(), postgres(t).open(t), sqlstore.Postgres, "person_keys")
	require.NoError(t, err)
	var long strings.Builder // random, because PostgreSQL compresses it
	for range 400 {
		long.WriteString(rand.Text())
	}
	for _, person := range []string{"7\x00", "\xff", long.String()} {
		_, err := keys.Key(t.Context(), person)
		require.ErrorIs(t, err, eventstore.ErrArgument)
	}
	type guest struct {
		ID   string
		Name string `personal:"ID"`
	}
	err = typed.NewRegistry[any](typed.JSON[guest]("guest")).Personal(keys).Encode(guest{"7\x00", "Ann"})[0].Err()
	require.ErrorIs(t, err, eventstore.ErrArgument)
	require.NotErrorIs(t, err, listener.ErrStoreUnavailable)
}
