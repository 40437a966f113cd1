package sqltest

import (
	"database/sql"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the warnings about faults would hide a failure
	if os.Getenv(projectorVariable) != "" {
		projectorMain()
	}
	if os.Getenv(replicaVariable) != "" {
		replicaMain()
	}
	if os.Getenv(serverVariable) != "" {
		serverMain()
	}
	// The parallel tests mostly wait for leases, so more of them can run than there are processors. The flag -parallel
	// overrides this. Use -parallel=4 with the race detector, or the short leases expire faster than they are renewed.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	code := m.Run()
	if shared != nil {
		if err := shared.Stop(); err != nil {
			fmt.Fprintln(os.Stderr, "stop PostgreSQL:", err)
			code = 1
		}
	}
	if err := goleak.Find(); err != nil && code == 0 {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// shared is the PostgreSQL of most tests. The first test that needs it calls startShared.
var (
	shared      *pg.Server
	startShared = sync.OnceValue(func() (err error) {
		shared, err = pg.Start()
		return err
	})
)

// database is an empty database for a test.
type database struct {
	dialect        sqlstore.Dialect
	driver, source string
}

// open opens the database like another process.
func (d database) open(t *testing.T) *sql.DB {
	t.Helper()
	if !slices.Contains(sql.Drivers(), d.driver) {
		t.Skipf("NOT TESTED: the driver %s is left out with the race detector", d.driver)
	}
	db, err := sql.Open(d.driver, d.source)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}

// store returns a store in the table checkpoints.
func (d database) store(t *testing.T) *sqlstore.Store {
	t.Helper()
	return d.storeOn(t, d.open(t))
}

// storeOn is store for a pool that the test uses too.
func (d database) storeOn(t *testing.T, db *sql.DB) *sqlstore.Store {
	t.Helper()
	require.NoError(t, sqlstore.CreateTable(t.Context(), db, d.dialect, "checkpoints"))
	s, err := sqlstore.New(t.Context(), db, d.dialect, "checkpoints")
	require.NoError(t, err)
	return s
}

// sqlite creates a database with these settings, such as "busy_timeout(0)".
func sqlite(t *testing.T, settings ...string) database {
	t.Helper()
	return database{sqlstore.SQLite, "sqlite", "file:" + filepath.Join(t.TempDir(), "test.db") + "?" + spell(settings)}
}

// spell returns the query of a connection string for the driver of this test binary.
func spell(settings []string) string {
	var query []string
	for _, setting := range settings {
		name, value, _ := strings.Cut(strings.TrimSuffix(setting, ")"), "(")
		if name == "txlock" || isMattn() {
			query = append(query, "_"+name+"="+value)
		} else {
			query = append(query, "_pragma="+setting)
		}
	}
	return strings.Join(query, "&")
}

func isMattn() bool { return slices.Contains(sql.Drivers(), "sqlite3") }

var databases atomic.Int32 // number of PostgreSQL databases

// ofManual are the settings of SQLite that the guide teaches. Most tests use them, without waiting for the disk.
var (
	ofManual = []string{"journal_mode(wal)", "busy_timeout(10000)", "txlock(immediate)"}
	usual    = slices.Concat(ofManual, []string{"synchronous(off)"})
)

// postgres creates a database. See pg.Need for when the test is skipped.
func postgres(t *testing.T) database {
	t.Helper()
	pg.Need(t)
	require.NoError(t, startShared())
	admin, err := sql.Open("pgx", shared.Source("postgres"))
	require.NoError(t, err)
	defer func() { require.NoError(t, admin.Close()) }()
	name := fmt.Sprint("test", databases.Add(1))
	_, err = admin.ExecContext(t.Context(), `CREATE DATABASE "`+name+`"`)
	require.NoError(t, err)
	return database{sqlstore.Postgres, "pgx", shared.Source(name)}
}
