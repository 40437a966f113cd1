package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
)

// The README has an excerpt of this program. Each run is a new process, and prints what the program's comment says.
func TestTheReadModelOfTheREADMEContinuesAfterARestart(t *testing.T) {
	t.Parallel()
	database := postgres.Run(t).Source("postgres")
	source, err := os.ReadFile("main.go")
	require.NoError(t, err)
	dir := t.TempDir()
	program := filepath.Join(dir, "accounts.exe")
	out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", program).CombinedOutput()
	require.NoError(t, err, "%s", out)
	run := func(url string) (string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, program)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "DATABASE_URL="+url)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}

	printed, err := run("")
	require.Error(t, err)
	require.Contains(t, printed, "DATABASE_URL is not set")

	for runs := 1; runs <= 2; runs++ {
		printed, err = run(database)
		require.NoError(t, err, printed)
		want := fmt.Sprintf("events handled in this run: 1, cents in account 7: %d\n", runs*500)
		require.Contains(t, printed, want)
		require.Contains(t, string(source), "//\t"+want)
	}
}

func TestTheReadModelOfTheREADMEIsRightUnderEverySchedule(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), eventstoretest.Run(t).Client(t)
	for i := range 12 {
		_, err := client.Append(ctx, fmt.Sprint("account-", i%3), eventstore.Any, events.Encode(Deposited{Cents: int64(i)}))
		require.NoError(t, err)
	}
	pool, err := pgxpool.New(ctx, postgres.Run(t).Source("postgres"))
	require.NoError(t, err)
	defer pool.Close()

	cfg := listener.Config{OnFailure: listener.RetryThenHold(5), Partitions: 8} // no account depends on another
	balances, err := model.Open(ctx, client, pool, cfg)
	require.NoError(t, err)
	table := balances.Listener.Name() + ".balances"

	require.NoError(t, listenertest.Check(ctx, listenertest.Model{
		New: func() (*listener.Listener, error) {
			balances, err := model.Open(ctx, client, pool, cfg)
			if err != nil {
				return nil, err
			}
			return balances.Listener, nil
		},
		Empty: func(ctx context.Context) error {
			_, err := pool.Exec(ctx, "DELETE FROM "+table)
			return err
		},
		Dump: func(ctx context.Context) ([]string, error) {
			rows, _ := pool.Query(ctx, "SELECT b::text FROM "+table+" b")
			return pgx.CollectRows(rows, pgx.RowTo[string])
		},
	}))
}
