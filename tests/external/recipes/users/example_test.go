package users

import (
	"context"
	"crypto/rand"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/pgxstore/pgxstoretest"
	"github.com/goeventstore/eventstore/typed"
)

type (
	Registered struct{ Name string }
	Renamed    struct{ Name string }
)

var userEvents = typed.NewRegistry[any](typed.JSON[Registered]("registered"), typed.JSON[Renamed]("renamed"))

var usersModel = pgxstore.NewModel("users", 1, `CREATE TABLE users (id text PRIMARY KEY, name text NOT NULL UNIQUE)`).
	From(userEvents, "user").
	On(func(_ context.Context, tx *pgxstore.Tx, e typed.Event[Registered]) error {
		tx.Queue("INSERT INTO users VALUES ($1, $2)", e.StreamKey(), e.Value.Name)
		return nil
	}).
	On(func(_ context.Context, tx *pgxstore.Tx, e typed.Event[Renamed]) error {
		tx.QueueOne("UPDATE users SET name = $2 WHERE id = $1", e.StreamKey(), e.Value.Name)
		return nil
	})

func TestARenamedUserHasTheNewName(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	_, err := client.Append(t.Context(), "user-1", eventstore.NoStream, userEvents.Encode(Registered{"ann"}, Renamed{"anna"}))
	require.NoError(t, err)

	pool, err := pgxpool.New(t.Context(), os.Getenv("TEST_DATABASE_URL"))
	require.NoError(t, err)
	defer pool.Close()

	users, err := usersModel.Open(t.Context(), client, pool, listener.Config{Name: "test_" + strings.ToLower(rand.Text())})
	require.NoError(t, err)
	defer pool.Exec(t.Context(), "DROP SCHEMA "+users.Listener.Name()+" CASCADE")

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, users.Listener.Run(ctx)) })
	defer running.Wait()
	defer stop()

	var name string
	require.NoError(t, users.QueryRow(ctx, "SELECT name FROM users WHERE id = '1'").Scan(&name))
	require.Equal(t, "anna", name)
}

func TestTheVersionOfTheUsersModel(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	_, err := client.Append(t.Context(), "user-1", eventstore.NoStream, userEvents.Encode(Registered{"ann"}, Renamed{"anna"}))
	require.NoError(t, err)

	pool, err := pgxpool.New(t.Context(), os.Getenv("TEST_DATABASE_URL"))
	require.NoError(t, err)
	defer pool.Close()

	users, err := usersModel.Open(t.Context(), client, pool, listener.Config{Name: "test_" + strings.ToLower(rand.Text())})
	require.NoError(t, err)
	defer pool.Exec(t.Context(), "DROP SCHEMA "+users.Listener.Name()+" CASCADE")

	pgxstoretest.CheckVersion(t, users, "testdata/users.txt") // do not run the listener
}

func TestTheUsersModelSurvivesRestarts(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	_, err := client.Append(t.Context(), "user-1", eventstore.NoStream, userEvents.Encode(Registered{"ann"}, Renamed{"anna"}))
	require.NoError(t, err)
	_, err = client.Append(t.Context(), "user-2", eventstore.NoStream, userEvents.Encode(Registered{"ann"}))
	require.NoError(t, err)

	pool, err := pgxpool.New(t.Context(), os.Getenv("TEST_DATABASE_URL"))
	require.NoError(t, err)
	defer pool.Close()

	cfg := listener.Config{Name: "test_" + strings.ToLower(rand.Text())} // add the settings that you use in production
	users, err := usersModel.Open(t.Context(), client, pool, cfg)
	require.NoError(t, err)
	schema := users.Listener.Name()
	defer pool.Exec(t.Context(), "DROP SCHEMA "+schema+" CASCADE")

	require.NoError(t, listenertest.Check(t.Context(), listenertest.Model{
		New: func() (*listener.Listener, error) {
			restarted, err := usersModel.Open(t.Context(), client, pool, cfg)
			if err != nil {
				return nil, err
			}
			return restarted.Listener, nil
		},
		Empty: func(ctx context.Context) error {
			_, err := pool.Exec(ctx, "DELETE FROM "+schema+".users")
			return err
		},
		Dump: func(ctx context.Context) ([]string, error) {
			rows, _ := pool.Query(ctx, "SELECT u::text FROM "+schema+".users u")
			return pgx.CollectRows(rows, pgx.RowTo[string]) // it also returns the error of Query
		},
	}))
}
