package pgxstoretest_test

import (
	"context"
	"os"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/pgxstore/pgxstoretest"
	"github.com/goeventstore/eventstore/typed"
)

type (
	Listed struct{ Title string }
	Closed struct{}
)

var lotEvents = typed.NewRegistry[any](typed.JSON[Listed]("listed"), typed.JSON[Closed]("closed"))

var lotPage = pgxstore.NewModel("lots", 1, `CREATE TABLE lots (id text PRIMARY KEY, title text)`).
	From(lotEvents, "lot").
	On(func(_ context.Context, tx *pgxstore.Tx, e typed.Event[Listed]) error {
		tx.Queue("INSERT INTO lots VALUES ($1, $2)", e.StreamKey(), e.Value.Title)
		return nil
	}).
	On(func(_ context.Context, tx *pgxstore.Tx, e typed.Event[Closed]) error {
		tx.QueueOne("DELETE FROM lots WHERE id = $1", e.StreamKey())
		return nil
	})

// checkLotPage is the body of a test. The URL leads to an empty database.
func checkLotPage(t *testing.T, databaseURL string) {
	t.Helper()
	ctx := t.Context()
	pool, err := pgxpool.New(ctx, databaseURL)
	require.NoError(t, err)
	defer pool.Close()

	// The sample has fixed values, and each event that the model handles.
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	_, err = client.Append(ctx, "lot-1", eventstore.NoStream, lotEvents.Encode(Listed{Title: "vase"}, Closed{}))
	require.NoError(t, err)

	page, err := lotPage.Open(ctx, client, pool, listener.Config{})
	require.NoError(t, err)
	pgxstoretest.CheckVersion(t, page, "testdata/lots.txt")
}

// The first run of this test writes testdata/lots.txt. From then on, it fails if a handler makes other rows of the
// sample and the version is still 1.
func ExampleCheckVersion() {
	_ = func(t *testing.T) { // func TestLotPageVersion(t *testing.T)
		checkLotPage(t, os.Getenv("TEST_DATABASE_URL"))
	}
}
