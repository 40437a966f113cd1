package main

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/chieftest"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/chief/examples/bank/bankpb"
	"github.com/goeventstore/eventstore/chief/examples/bank/rules"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Each run adds an account to the tables.
func TestProgram(t *testing.T) {
	url := postgres.Run(t).URL("postgres")
	for runs := 1; runs <= 2; runs++ {
		var out bytes.Buffer
		require.NoError(t, run(t.Context(), &out, url))
		for _, row := range []string{" 3 Ada 650\n", " 1 500\n", " 2 250\n", " 3 -100\n"} {
			require.Equal(t, runs, strings.Count(out.String(), row), &out)
		}
		require.Equal(t, 2+4*runs, strings.Count(out.String(), "\n"), &out)
	}
}

// Each test has an account of its own.
func TestTables(t *testing.T) {
	db, err := pgxpool.New(t.Context(), postgres.Run(t).URL("postgres"))
	require.NoError(t, err)
	t.Cleanup(db.Close)
	_, err = db.Exec(t.Context(), createTables)
	require.NoError(t, err)
	for name, test := range map[string]func(t *testing.T, tables tables){
		"order of events":         testOrderOfEvents,
		"failure of the database": testFailureOfTheDatabase,
		"restarts":                testRestarts,
	} {
		t.Run(name, func(t *testing.T) { test(t, tables{db}) })
	}
}

// of returns the rows of an account in both tables, or "" if there are none.
func (t tables) of(ctx context.Context, id string) (rows string, err error) {
	const query = `SELECT concat_ws(' ', owner, balance, 'after', revision,
		(SELECT string_agg(concat(revision, ':', amount), ' ' ORDER BY revision) FROM bank_bookings WHERE account = $1))
		FROM bank_accounts WHERE account = $1`
	if err = t.db.QueryRow(ctx, query, id).Scan(&rows); errors.Is(err, pgx.ErrNoRows) {
		return "", nil
	}
	return rows, err
}

// Events come again after newer ones. An event that was skipped comes late. An event of a new type is not lost.
func testOrderOfEvents(t *testing.T, tables tables) {
	events := []proto.Message{
		&bankpb.AccountOpened{Owner: "Ada", Balance: 500}, &bankpb.AccountCredited{Amount: 250}, &bankpb.AccountDebited{Amount: 100},
	}
	balances := []int64{500, 750, 650}
	for _, step := range []struct {
		revision uint32
		rows     string
	}{
		{1, "Ada 500 after 1 1:500"},
		{1, "Ada 500 after 1 1:500"},
		{3, "Ada 650 after 3 1:500 3:-100"},
		{1, "Ada 650 after 3 1:500 3:-100"},
		{2, "Ada 650 after 3 1:500 2:250 3:-100"},
		{2, "Ada 650 after 3 1:500 2:250 3:-100"},
		{3, "Ada 650 after 3 1:500 2:250 3:-100"},
	} {
		i := step.revision - 1
		account := &bankpb.BankAccount{AccountId: "order", AccountOwner: "Ada", AccountBalance: balances[i]}
		require.NoError(t, tables.handle(t.Context(), events[i], account, &chiefpb.MetaData{EntityId: "order", RevisionNumber: step.revision}))
		rows, err := tables.of(t.Context(), "order")
		require.NoError(t, err)
		require.Equal(t, step.rows, rows, step)
	}
	err := tables.handle(t.Context(), &bankpb.GetAccount{}, nil, nil)
	require.ErrorContains(t, err, "unknown event *bankpb.GetAccount")
}

// The balance and the booking are stored together, or none of them.
func testFailureOfTheDatabase(t *testing.T, tables tables) {
	_, err := tables.db.Exec(t.Context(), "ALTER TABLE bank_bookings ADD CHECK (amount < 1000)")
	require.NoError(t, err)
	store := func(revision uint32, amount int64) error {
		account := &bankpb.BankAccount{AccountOwner: "Ada", AccountBalance: amount}
		return tables.handle(t.Context(), &bankpb.AccountCredited{Amount: amount}, account, &chiefpb.MetaData{EntityId: "failure", RevisionNumber: revision})
	}
	require.NoError(t, store(1, 5))
	require.ErrorContains(t, store(2, 1000), "violates check constraint")
	rows, err := tables.of(t.Context(), "failure")
	require.NoError(t, err)
	require.Equal(t, "Ada 5 after 1 1:5", rows)
}

// The read side loses the reply to each event, so that the event comes again. It stops in the middle, and continues. At
// the end it begins again with the first event.
func testRestarts(t *testing.T, tables tables) {
	client := eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)
	accounts := chieftyped.NewClient[*bankpb.BankAccount](chieftest.RunOn(t, client, chief.Config{Service: "bank", Writer: rules.Writer}))
	send := func(commands ...proto.Message) {
		for _, command := range commands {
			_, _, err := accounts.ProcessCommand(t.Context(), "restarts", command)
			require.NoError(t, err)
		}
	}
	var calls atomic.Int64
	handle := chieftyped.NewReadHandler(tables.handle)
	start := func() (sides *readside.ReadSides, stop func()) {
		sides, err := readside.New(client, readside.Config{Service: "bank", Sides: []readside.Side{{
			ID: "tables", Handler: func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
				if err := handle(ctx, r); err != nil {
					return err
				}
				if calls.Add(1)%2 == 1 {
					return errors.New("the reply is lost")
				}
				return nil
			},
		}}})
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1) // one element, so that the goroutine always ends
		go func() { done <- sides.Run(ctx) }()
		return sides, func() {
			cancel()
			require.NoError(t, <-done)
		}
	}
	until := func(want string) {
		require.Eventually(t, func() bool {
			rows, err := tables.of(t.Context(), "restarts")
			return err == nil && rows == want
		}, 30*time.Second, 10*time.Millisecond, want)
	}

	send(&bankpb.OpenAccount{Owner: "Ada", Balance: 500}, &bankpb.CreditAccount{Amount: 250})
	_, stop := start()
	until("Ada 750 after 2 1:500 2:250")
	stop()
	send(&bankpb.DebitAccount{Amount: 100})
	sides, stop := start()
	defer stop()
	until("Ada 650 after 3 1:500 2:250 3:-100")
	require.NoError(t, sides.Restart(t.Context(), "tables", readside.AllShards))
	send(&bankpb.CreditAccount{Amount: 1}) // comes after all others
	until("Ada 651 after 4 1:500 2:250 3:-100 4:1")
}
