package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// The program starts itself as a contender. In a test that is the test binary.
func TestMain(m *testing.M) {
	if isContender() {
		main()
		return
	}
	os.Exit(m.Run())
}

func TestEveryCase(t *testing.T) {
	testenv.FullLaneOnly(t)
	postgres.Need(t)
	profiles := t.TempDir()
	var out strings.Builder
	require.NoError(t, run(t.Context(), []string{"-events", "2100", "-rounds", "1", "-profile", profiles}, &out, io.Discard))
	require.Contains(t, out.String(), "fsync on, synchronous_commit on")
	for _, c := range (options{}).choose(networks, contenders) {
		require.Regexp(t, `\n`+c.String()+` +(2100|420|210|42) +\d+ `, out.String())
		require.FileExists(t, filepath.Join(profiles, c.network+"-"+c.contender+"-0.prof"))
	}
	for _, network := range networks {
		for _, c := range comparisons {
			require.Regexp(t, `\n`+network+"/"+c.contender+` +`+c.base+` +\d+\.\d\d `, out.String())
		}
	}
	require.Regexp(t, `1000 events.*(\n1ms/save-\w+ +[1-9].*){2}`, out.String())
	require.Regexp(t, `(\nlive/\S+ +\S+ +[1-9].*){6}`, out.String())
	require.Regexp(t, `(\nverify/\S+ +70 +[1-9].*){2}`, out.String())
}

func TestInvalidFlags(t *testing.T) {
	for args, want := range map[string]string{
		"-events 2": "-events must be at least 3", "-rounds 0": "-rounds at least 1",
		"-case nothing": "loopback/hand-batch", "pgxstore": "unexpected argument",
		"-case live,verfy": `"verfy" selects nothing`, "-case live -profile cpu": "-profile does not apply",
	} {
		require.ErrorContains(t, run(t.Context(), strings.Fields(args), io.Discard, io.Discard), want)
	}
}

func runDatabase(t *testing.T) *database {
	t.Helper()
	postgres.Need(t)
	db, err := startDatabase(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.stop()) })
	require.NoError(t, db.reset(t.Context()))
	return db
}

func TestWrongRowsFailTheCheck(t *testing.T) {
	db := runDatabase(t)
	_, err := db.admin.Exec(t.Context(), `INSERT INTO orders VALUES ('1', 'customer 1', 1251, 'post', 1), ('2', 'customer 2', 1502, 'post', 1);
		INSERT INTO history VALUES ('1', 'ItemAdded', '', 250, ''), ('1', 'ItemAdded', '', 250, '')`)
	require.NoError(t, err)
	require.EqualError(t, db.check(t.Context(), queued, 3), "after 3 orders, 2 rows are missing, and 1 are wrong or repeated")
	require.EqualError(t, db.check(t.Context(), batchCopy, 1), "after 1 orders, 2 rows are missing, and 1 are wrong or repeated")
}

func TestTheProxyCountsRoundTrips(t *testing.T) {
	db := runDatabase(t)
	conn, err := pgx.Connect(t.Context(), db.sources[delayed])
	require.NoError(t, err)
	before := db.proxy.roundTrips.Load()
	for range 3 {
		_, err := conn.Exec(t.Context(), `SELECT 1; SELECT repeat('x', 200000)`) // one request, and a reply in several packets
		require.NoError(t, err)
	}
	require.EqualValues(t, 3, db.proxy.roundTrips.Load()-before)
	require.NoError(t, conn.Close(t.Context()))
}
