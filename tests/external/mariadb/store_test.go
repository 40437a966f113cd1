//go:build linux

package mariadb

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/manual"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
	"github.com/goeventstore/eventstore/listener/storetest"
)

func appendDeposit(t *testing.T, client *eventstore.Client, id string, amount int64) {
	t.Helper()
	_, err := client.AppendOne(t.Context(), "account-"+id, eventstore.Any, eventstore.JSONEvent("Deposited", map[string]int64{"amount": amount}))
	require.NoError(t, err)
}

// dump returns the rows of accounts as "ID=BALANCE".
func dump(ctx context.Context, db *sql.DB) ([]string, error) {
	var text string
	err := db.QueryRowContext(ctx, `SELECT coalesce(group_concat(id, '=', balance ORDER BY id), '') FROM accounts`).Scan(&text)
	return strings.Split(text, ","), err
}

func TestTheStoreOfTheManual(t *testing.T) {
	s := runServer(t)
	for name, test := range map[string]func(t *testing.T, source string){
		"storetest": passesStoretest, "listenertest": passesListenertest, "outages": tellsOutagesFromBadEvents,
		"a bad event": holdsABadEvent, "a frozen instance": endsAFrozenTransaction, "the guard": guardsWithoutTransactions,
		"round trips": halvesRoundTripsWithAPreparedStatement,
	} {
		t.Run(name, func(t *testing.T) { test(t, s.newDatabase(t)) })
	}
}

func passesStoretest(t *testing.T, source string) {
	t.Helper()
	execute(t, open(t, source), `CREATE TABLE effects (name VARBINARY(3072) PRIMARY KEY, value TEXT)`)
	storetest.RunTx(t, func(t *testing.T) listener.TxStore[*sql.Tx] {
		t.Helper()
		return Store{open(t, source)}
	}, storetest.Effects[*sql.Tx]{
		Put: func(ctx context.Context, tx *sql.Tx, key, value string) error {
			_, err := tx.ExecContext(ctx, `REPLACE INTO effects VALUES (?, ?)`, key, value)
			return err
		},
		Get: func(ctx context.Context, tx *sql.Tx, key string) (value string, err error) {
			err = tx.QueryRowContext(ctx, `SELECT coalesce(max(value), '') FROM effects WHERE name = ?`, key).Scan(&value)
			return value, err
		},
	})
}

func passesListenertest(t *testing.T, source string) {
	t.Helper()
	db, client := open(t, source), eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	for i, id := range []string{"zoe", "Zoe", "zoë", "zoe", "zoe ", "Zoe"} { // a default collation takes these for one key
		appendDeposit(t, client, id, 1<<i)
	}
	require.NoError(t, listenertest.Check(t.Context(), listenertest.Model{
		New: func() (*listener.Listener, error) { return newListener(client, db) },
		Empty: func(ctx context.Context) error {
			_, err := db.ExecContext(ctx, `DELETE FROM accounts`)
			return err
		},
		Dump: func(ctx context.Context) ([]string, error) { return dump(ctx, db) },
	}))
	l := follow(t, client, db)
	require.NoError(t, l.CatchUp(t.Context()))
	rows, err := dump(t.Context(), db)
	require.NoError(t, err)
	require.Equal(t, []string{"Zoe=34", "zoe=9", "zoe =16", "zoë=4"}, rows)
}

// follow runs the listener of the manual until the test ends.
func follow(t *testing.T, client *eventstore.Client, db *sql.DB) *listener.Listener {
	t.Helper()
	l, err := newListener(client, db)
	require.NoError(t, err)
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, l.Run(t.Context())) })
	t.Cleanup(running.Wait)
	return l
}

func tellsOutagesFromBadEvents(t *testing.T, source string) {
	t.Helper()
	db := open(t, source+"&innodb_lock_wait_timeout=1")
	execute(t, db, `CREATE TABLE t (id INT PRIMARY KEY, n TINYINT CHECK (n > 0), kind ENUM('a'))`)
	execute(t, db, `INSERT INTO t VALUES (1, 1, 'a'), (2, 1, 'a')`)
	other, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	_, err = other.ExecContext(t.Context(), `UPDATE t SET n = 2 WHERE id = 2`)
	require.NoError(t, err)
	for statement, isOutage := range map[string]bool{
		`INSERT INTO t VALUES (1, 1, 'a')`:               false,
		`INSERT INTO t VALUES (NULL, 1, 'a')`:            false,
		`INSERT INTO t VALUES (3, 0, 'a')`:               false,
		`INSERT INTO t VALUES (3, 300, 'a')`:             false,
		`INSERT INTO t VALUES (3, 'x', 'a')`:             false,
		`INSERT INTO t VALUES (3, 1, 'b')`:               false,
		`SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1366`: false, // as MySQL reports bad values
		`SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 3819`: false,
		`SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 3988`: false,
		`SIGNAL SQLSTATE '45000'`:                        false,
		`UPDATE t SET n = 3 WHERE id = 2`:                true,
		`UPDATE t SET missing = 1`:                       true,
		`KILL CONNECTION_ID()`:                           true,
	} {
		err := Store{db}.InTx(t.Context(), "x", func(tx *sql.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			_, err := tx.ExecContext(t.Context(), statement)
			return at, err
		})
		require.Error(t, err, statement)
		require.Equal(t, isOutage, errors.Is(err, listener.ErrStoreUnavailable), "%s: %v", statement, err)
	}
	require.NoError(t, other.Rollback())
}

func holdsABadEvent(t *testing.T, source string) {
	t.Helper()
	db, client := open(t, source), eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	execute(t, db, `ALTER TABLE accounts ADD CONSTRAINT one UNIQUE (balance)`)
	appendDeposit(t, client, "a", 987654321)
	appendDeposit(t, client, "b", 21)
	appendDeposit(t, client, "b", 987654300)
	appendDeposit(t, client, "c", 1)
	follow(t, client, db)
	require.Eventually(t, func() bool {
		rows, err := dump(t.Context(), db)
		return err == nil && slices.Contains(rows, "c=1")
	}, hangTimeout, 10*time.Millisecond)
	var stored []string
	for failure, err := range listener.Failures(t.Context(), client, listener.SkippedStream("accounts")) {
		require.NoError(t, err)
		stored = append(stored, failure.Error)
	}
	require.Len(t, stored, 1)
	require.Contains(t, stored[0], "see the log")
}

// wait_timeout takes the lock from an instance that has stopped in a transaction.
func endsAFrozenTransaction(t *testing.T, source string) {
	t.Helper()
	require.Contains(t, source, "wait_timeout=30")
	store := Store{open(t, strings.Replace(source, "wait_timeout=30", "wait_timeout=1", 1))}
	err := store.InTx(t.Context(), "x", func(*sql.Tx, eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		require.NoError(t, Store{open(t, source)}.Save(ctx, "x", eventstore.After(7)))
		return eventstore.After(1), nil
	})
	require.Error(t, err)
	at, err := store.Load(t.Context(), "x")
	require.NoError(t, err)
	require.Equal(t, eventstore.After(7), at)
}

// The guard for SQL, which the page has for databases without transactions.
func guardsWithoutTransactions(t *testing.T, source string) {
	t.Helper()
	db, client := open(t, source), eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	statements := strings.Split(manual.Code(t, page, "DEFAULT -1"), ";")
	execute(t, db, statements[0])
	for i := range 9 {
		appendDeposit(t, client, fmt.Sprint(i%3), 1)
	}
	count := func(ctx context.Context, e eventstore.ResolvedEvent) error {
		_, err := db.ExecContext(ctx, statements[1], e.StreamKey())
		if err == nil {
			_, err = db.ExecContext(ctx, statements[2], e.Event.Number, e.StreamKey(), e.Event.Number)
		}
		return err
	}
	store := listener.MemoryStore()
	require.NoError(t, listenertest.Check(t.Context(), listenertest.Model{
		New: func() (*listener.Listener, error) {
			return listener.New(client, listener.Config{Name: "counters", Stream: eventstore.AllStreams, Where: eventstore.Category("account"), Store: store}, count)
		},
		Empty: func(ctx context.Context) error {
			_, err := db.ExecContext(ctx, `DELETE FROM counters`)
			return err
		},
		Dump: func(ctx context.Context) ([]string, error) {
			var events int
			err := db.QueryRowContext(ctx, `SELECT coalesce(sum(events), 0) FROM counters`).Scan(&events)
			return []string{fmt.Sprint(events)}, err
		},
	}))
	execute(t, db, `DELETE FROM counters`)
	for range 2 {
		for e, err := range client.ReadAll(t.Context(), eventstore.Start, eventstore.Category("account")) {
			require.NoError(t, err)
			require.NoError(t, count(t.Context(), e))
		}
	}
	var events int
	require.NoError(t, db.QueryRowContext(t.Context(), `SELECT sum(events) FROM counters`).Scan(&events))
	require.Equal(t, 9, events)
}
