//go:build linux

package mariadb

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/listener"
)

// instanceVariable has the connection strings of the event store and of the database, and makes the test program run the listener.
const instanceVariable = "GOEVENTSTORE_TEST_MARIADB_INSTANCE"

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the warnings about faults would hide a failure
	_ = mysql.SetLogger(&mysql.NopLogger{})
	target, source, isInstance := strings.Cut(os.Getenv(instanceVariable), " ")
	if isInstance {
		fmt.Fprintln(os.Stderr, "the listener has ended:", runInstance(target, source))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

func runInstance(target, source string) error {
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // it ends with the test
		os.Exit(1)
	}()
	ctx := context.Background()
	client, err := eventstore.Connect(ctx, target)
	if err != nil {
		return err
	}
	db, err := sql.Open("mysql", source)
	if err != nil {
		return err
	}
	l, err := newListener(client, db)
	if err != nil {
		return err
	}
	return l.Run(ctx)
}

// Two instances without a lease take turns. Each round kills one of them, or the database, while they are working.
func TestCountersStayExactThroughKills(t *testing.T) {
	const accounts, eventsPerRound = 5, 1000
	s, plan := runServer(t), kills.Make(t, 12)
	source, srv := s.newDatabase(t), eventstoretest.Run(t, eventstoretest.Dev())
	db, client := open(t, source), srv.Client(t)
	start := func() *kills.Process {
		return kills.Start(t, context.WithoutCancel(t.Context()), instanceVariable+"="+srv.URL()+" "+source)
	}
	kill := func(p *kills.Process) {
		p.Kill()
		_ = p.Wait()
		require.False(t, p.ProcessState.Exited(), "an instance has ended by itself: %s", &p.Stderr)
	}
	awaitTotal := func(least int) {
		require.Eventually(t, func() bool {
			var total int
			err := db.QueryRowContext(t.Context(), `SELECT coalesce(sum(balance), 0) FROM accounts`).Scan(&total)
			return err == nil && total >= least
		}, hangTimeout, 5*time.Millisecond)
	}
	instances := []*kills.Process{start(), start()}
	defer func() {
		for _, p := range instances {
			kill(p)
		}
	}()

	for round := range plan.Kills {
		for id := range accounts {
			events := make([]eventstore.EventData, eventsPerRound/accounts)
			for i := range events {
				events[i] = eventstore.JSONEvent("Deposited", map[string]int{"amount": 1})
			}
			_, err := client.Append(t.Context(), fmt.Sprint("account-", id), eventstore.Any, events)
			require.NoError(t, err)
		}
		awaitTotal(round*eventsPerRound + 1)
		time.Sleep(time.Duration(plan.Random.IntN(30)) * time.Millisecond)
		victim := round % 3
		if victim < len(instances) {
			kill(instances[victim])
			instances[victim] = start()
		} else {
			s.kill()
			s.start()
		}
	}

	awaitTotal(plan.Kills * eventsPerRound)
	observer, err := newListener(client, db)
	require.NoError(t, err)
	require.NoError(t, observer.CatchUp(t.Context()))
	var want []string
	for id := range accounts {
		want = append(want, fmt.Sprintf("%d=%d", id, plan.Kills*eventsPerRound/accounts))
	}
	rows, err := dump(t.Context(), db)
	require.NoError(t, err)
	require.Equal(t, want, rows)
	for failure, err := range listener.Failures(t.Context(), client, listener.SkippedStream("accounts")) {
		t.Errorf("an outage has counted against an event: %+v, %v", failure, err)
	}
}
