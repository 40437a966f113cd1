package sqltest

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// readModelOfTheREADME has the second block of code in README.md.
func readModelOfTheREADME(ctx context.Context, client *eventstore.Client, check func(error)) {
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	check(err)
	defer pool.Close()
	_, err = pool.Exec(ctx, `CREATE TABLE IF NOT EXISTS accounts (id text PRIMARY KEY, events int)`)
	check(err)
	check(pgxstore.CreateTable(ctx, pool, "checkpoints"))
	store, err := pgxstore.New(ctx, pool, "checkpoints")
	check(err)

	cfg := listener.Config{Name: "accounts", Stream: eventstore.AllStreams, Where: eventstore.Category("account")}
	l, err := listener.NewTx(client, cfg, store, func(_ context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		tx.Queue(`INSERT INTO accounts VALUES ($1, 1) ON CONFLICT (id) DO UPDATE SET events = accounts.events + 1`, e.StreamKey())
		return nil
	})
	check(err)
	check(l.Run(ctx)) // until ctx ends
}

func TestTheReadModelOfTheREADMEContinuesAfterARestart(t *testing.T) {
	d := postgres(t)
	t.Setenv("DATABASE_URL", d.source)
	client, db := eventstoretest.Run(t).Client(t), d.open(t)
	for want := 1; want <= 2; want++ {
		_, err := client.AppendOne(t.Context(), "account-7", eventstore.Any, eventstore.JSONEvent("changed", nil))
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		counted := make(chan int, 1)
		go func() {
			defer cancel()
			events := 0
			for events < want && ctx.Err() == nil {
				time.Sleep(10 * time.Millisecond)
				_ = db.QueryRowContext(ctx, "SELECT events FROM accounts WHERE id = '7'").Scan(&events) // the table may not exist yet
			}
			counted <- events
		}()
		readModelOfTheREADME(ctx, client, func(err error) { require.NoError(t, err) })
		require.Equal(t, want, <-counted)
	}
}
