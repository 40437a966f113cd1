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
	"github.com/goeventstore/eventstore/listener/pgxstore"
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
		want := fmt.Sprintf("events handled in this run: 1, counted for account 7: %d\n", runs)
		require.Contains(t, printed, want)
		require.Contains(t, string(source), "//\t"+want)
	}
}

func TestTheReadModelOfTheREADMEIsRightUnderEverySchedule(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), eventstoretest.Run(t).Client(t)
	for i := range 12 {
		_, err := client.AppendOne(ctx, fmt.Sprint("account-", i%3), eventstore.Any, eventstore.JSONEvent("deposited", i))
		require.NoError(t, err)
	}
	pool, err := pgxpool.New(ctx, postgres.Run(t).Source("postgres"))
	require.NoError(t, err)
	defer pool.Close()
	_, err = pool.Exec(ctx, `CREATE TABLE accounts (id text PRIMARY KEY, events int)`)
	require.NoError(t, err)
	require.NoError(t, pgxstore.CreateTable(ctx, pool, "checkpoints"))
	store, err := pgxstore.New(ctx, pool, "checkpoints")
	require.NoError(t, err)

	cfg := listener.Config{Name: "accounts", Stream: eventstore.AllStreams, Where: eventstore.Category("account")}
	cfg.OnFailure, cfg.Partitions = listener.RetryThenHold(5), 8 // which the README allows for this model
	require.NoError(t, listenertest.Check(ctx, listenertest.Model{
		New: func() (*listener.Listener, error) { return listener.NewTx(client, cfg, store, count) },
		Empty: func(ctx context.Context) error {
			_, err := pool.Exec(ctx, "DELETE FROM accounts")
			return err
		},
		Dump: func(ctx context.Context) ([]string, error) {
			rows, _ := pool.Query(ctx, "SELECT a::text FROM accounts a")
			return pgx.CollectRows(rows, pgx.RowTo[string])
		},
	}))
}
