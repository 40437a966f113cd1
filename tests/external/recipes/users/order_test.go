package users

import (
	"context"
	"crypto/rand"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
)

func TestCheckRefusesPartitionsOnlyIfTheSampleReusesAName(t *testing.T) {
	require.ErrorContains(t, checkWithPartitions(t, "ann"), "users_name_key")
	require.NoError(t, checkWithPartitions(t, "bob"))
}

// checkWithPartitions returns the result of Check for a sample in which the second user takes the given name.
func checkWithPartitions(t *testing.T, secondName string) error {
	t.Helper()
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	_, err := client.Append(t.Context(), "user-1", eventstore.NoStream, userEvents.Encode(Registered{"ann"}, Renamed{"anna"}))
	require.NoError(t, err)
	_, err = client.Append(t.Context(), "user-2", eventstore.NoStream, userEvents.Encode(Registered{secondName}))
	require.NoError(t, err)

	pool, err := pgxpool.New(t.Context(), os.Getenv("TEST_DATABASE_URL"))
	require.NoError(t, err)
	defer pool.Close()

	cfg := listener.Config{Name: "test_" + strings.ToLower(rand.Text()), Partitions: 4}
	open := func() (*listener.Listener, error) {
		users, err := usersModel.Open(t.Context(), client, pool, cfg)
		if err != nil {
			return nil, err
		}
		return users.Listener, nil
	}
	l, err := open()
	require.NoError(t, err)

	return listenertest.Check(t.Context(), listenertest.Model{
		New: open,
		Empty: func(ctx context.Context) error {
			_, err := pool.Exec(ctx, "DELETE FROM "+l.Name()+".users")
			return err
		},
		Dump: func(ctx context.Context) ([]string, error) {
			rows, _ := pool.Query(ctx, "SELECT u::text FROM "+l.Name()+".users u")
			return pgx.CollectRows(rows, pgx.RowTo[string])
		},
	})
}
