//go:build upgrade

// The tag keeps this file out of a plain go test. upgrade.sh runs it twice on the same data: first in the deployed
// release, and then in the new one. Adapt the part above TestUpgrade to your application.

package upgrade

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/server"
)

// upgradeName lets the new run find the data of the old one. Keep it, and choose another name in each package.
const upgradeName = "bank"

// upgradeSample has every type and former format, and also the events that the read model leaves out. It ends with an
// event that the model handles, so that the checkpoint is past all others.
var upgradeSample = []struct {
	stream string
	events []eventstore.EventData
}{
	{"account-1", []eventstore.EventData{eventstore.JSONEvent("deposited", map[string]any{"Dollars": 2.5})}},
	{"account-house", Events.Encode(Deposited{Cents: 9000})},
	{"card-1", Events.Encode(Deposited{Cents: 300})},
	{"account-2", Events.Encode(Deposited{Cents: 500}, Withdrawn{Cents: 120})},
}

// upgradeRows selects the rows of all tables as text. Join further tables with UNION ALL, and leave out the columns
// that may differ after a rebuild, such as generated IDs.
const upgradeRows = "SELECT 'balance' || b::text FROM balances_v1 b"

// compareViews needs a case for each category of the sample.
func compareViews(t *testing.T, client *eventstore.Client, stream string) {
	t.Helper()
	switch category, key, _ := strings.Cut(stream, "-"); category {
	case "account":
		compareWithReplay(t, NewAccounts(client), key)
	case "card": // has no view
	default:
		t.Errorf("the category of %s has changed, or has no case", stream)
	}
}

// deployModel does what the service does when it starts, and returns the rows once the read model has caught up.
func deployModel(t *testing.T, client *eventstore.Client, pool *pgxpool.Pool) []string {
	t.Helper()
	_, err := pool.Exec(t.Context(), Migrations)
	require.NoError(t, err)
	require.NoError(t, pgxstore.CreateTable(t.Context(), pool, "checkpoints"))
	store, err := pgxstore.New(t.Context(), pool, "checkpoints")
	require.NoError(t, err)
	l, err := NewBalances(client, store)
	require.NoError(t, err)

	ctx, stop := context.WithTimeout(t.Context(), 30*time.Second)
	ended := make(chan error, 1)
	go func() { ended <- l.Run(ctx) }()
	err = l.CatchUp(ctx)
	stop()
	require.NoError(t, <-ended)
	require.NoError(t, err)

	rows, _ := pool.Query(t.Context(), upgradeRows)
	texts, err := pgx.CollectRows(rows, pgx.RowTo[string]) // it also returns the error of Query
	require.NoError(t, err)
	require.NotEmpty(t, texts, "the read model has no rows to compare")
	return texts
}

func TestUpgrade(t *testing.T) {
	root := os.Getenv("UPGRADE_DIR")
	require.NotEmpty(t, root, "run this test with upgrade.sh")

	dir := filepath.Join(root, upgradeName)
	if os.Getenv("UPGRADE_RELEASE") == "old" {
		runOldRelease(t, dir)
		return
	}
	runNewRelease(t, dir)
}

// oldRun is what the old release tells the new one, in the file oldRunFile. upgrade.sh looks for that file too.
type oldRun struct {
	Schema  string
	Streams []string
}

const oldRunFile = "old-run.json"

// runOldRelease leaves events, snapshots, rows and checkpoints behind, as production has them.
func runOldRelease(t *testing.T, dir string) {
	t.Helper()
	require.NoError(t, os.Mkdir(dir, 0o700), "each package needs its own upgradeName")
	client := openEvents(t, dir)
	old := oldRun{Schema: "upgrade_" + rand.Text()}
	pool := createSchema(t, old.Schema)
	defer func() {
		if t.Failed() {
			dropSchema(t, pool, old.Schema)
		}
	}()

	for _, s := range upgradeSample {
		_, err := client.Append(t.Context(), s.stream, eventstore.Any, s.events)
		require.NoError(t, err)
		old.Streams = append(old.Streams, s.stream)
	}
	deployModel(t, client, pool)
	for _, stream := range old.Streams {
		compareViews(t, client, stream)
	}

	record, err := json.Marshal(old)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(dir, oldRunFile), record, 0o600))
}

// runNewRelease continues on the data of the old release, and expects the same results as from the events alone.
func runNewRelease(t *testing.T, dir string) {
	t.Helper()
	file := filepath.Join(dir, oldRunFile)
	record, err := os.ReadFile(file)
	require.NoError(t, err, "the old release has not run this test")
	require.NoError(t, os.Remove(file)) // this run replaces the old snapshots, so a repeat would pass
	var old oldRun
	require.NoError(t, json.Unmarshal(record, &old))
	require.NotEmpty(t, old.Streams, "the old release has left no streams")

	upgraded := connectToSchema(t, old.Schema)
	defer dropSchema(t, upgraded, old.Schema)
	err = upgraded.QueryRow(t.Context(), "SELECT 1 FROM checkpoints LIMIT 1").Scan(new(int))
	require.NoError(t, err, "the database lacks the checkpoints of the old release")

	emptySchema := "rebuild_" + rand.Text()
	rebuilt := createSchema(t, emptySchema)
	defer dropSchema(t, rebuilt, emptySchema)

	client := openEvents(t, dir)
	want := deployModel(t, client, rebuilt)
	require.ElementsMatch(t, want, deployModel(t, client, upgraded), "the upgraded tables (B) differ from a rebuild (A)")
	for _, stream := range old.Streams {
		compareViews(t, client, stream)
	}
}

func compareWithReplay[E, A any](t *testing.T, view *eventsrc.View[E, A], key string) {
	t.Helper()
	loaded, err := view.Get(t.Context(), key)
	require.NoError(t, err)
	replayed, err := view.Refresh(t.Context(), key) // it also saves the snapshot that the next release loads
	require.NoError(t, err)

	require.NotEqual(t, int64(-1), replayed.Sequence, "the view finds no events of %s: its category has changed", key)
	require.Equal(t, replayed.Value, loaded.Value, "the old snapshot of %s differs from a replay: increase Version", key)
}

// openEvents starts a server that keeps its events in dir.
func openEvents(t *testing.T, dir string) *eventstore.Client {
	t.Helper()
	onDisk := eventstoretest.WithServer(server.Config{DB: filepath.Join(dir, "events")})
	return eventstoretest.Run(t, eventstoretest.Dev(), onDisk).Client(t)
}

func connectToSchema(t *testing.T, schema string) *pgxpool.Pool {
	t.Helper()
	url := os.Getenv("TEST_DATABASE_URL")
	require.NotEmpty(t, url, "set TEST_DATABASE_URL")
	config, err := pgxpool.ParseConfig(url)
	require.NoError(t, err)
	config.ConnConfig.RuntimeParams["search_path"] = schema

	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

func createSchema(t *testing.T, schema string) *pgxpool.Pool {
	t.Helper()
	pool := connectToSchema(t, schema)
	_, err := pool.Exec(t.Context(), "CREATE SCHEMA "+schema)
	require.NoError(t, err)
	return pool
}

func dropSchema(t *testing.T, pool *pgxpool.Pool, schema string) {
	t.Helper()
	_, err := pool.Exec(t.Context(), "DROP SCHEMA IF EXISTS "+schema+" CASCADE")
	require.NoError(t, err)
}
