package sqltest

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/sqlstorage"
	"github.com/goeventstore/eventstore/eventsrc/storagetest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// events opens the storage of events in a database like another process.
func (d database) events(t *testing.T) *sqlstorage.Storage {
	t.Helper()
	s, err := sqlstorage.New(t.Context(), d.open(t), d.dialect, "bank", sqlstorage.PollInterval(time.Millisecond))
	require.NoError(t, err)
	return s
}

func storeEvents(t *testing.T, d database) {
	t.Helper()
	storagetest.Run(t, func(t *testing.T) eventsrc.Storage { return d.events(t) })
	storagetest.RunSnapshots(t, func(t *testing.T) eventsrc.SnapshotStorage { return d.events(t) })
}

func TestEventsInSQLite(t *testing.T) {
	t.Parallel()
	for name, pragmas := range map[string][]string{
		"as recommended":          usual,
		"without busy_timeout":    {"busy_timeout(0)", "journal_mode(wal)", "synchronous(off)"},
		"with a rollback journal": {"busy_timeout(5000)", "journal_mode(delete)", "synchronous(off)"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			storeEvents(t, sqlite(t, pragmas...))
		})
	}
	t.Run("one connection, in memory", func(t *testing.T) {
		t.Parallel()
		db := database{sqlstore.SQLite, "sqlite", ":memory:"}.open(t)
		db.SetMaxOpenConns(1)
		s, err := sqlstorage.New(t.Context(), db, sqlstore.SQLite, "bank")
		require.NoError(t, err)
		storagetest.Run(t, func(*testing.T) eventsrc.Storage { return s })
		storagetest.RunSnapshots(t, func(*testing.T) eventsrc.SnapshotStorage { return s })
	})
}

func TestEventsInPostgres(t *testing.T) {
	t.Parallel()
	d := postgres(t)
	d.source += " default_transaction_isolation=serializable" // the storage does not use it
	storeEvents(t, d)
}

func TestEventsInPostgresBehindAPooler(t *testing.T) {
	t.Parallel()
	all := []string{"", " default_query_exec_mode=exec", " default_query_exec_mode=simple_protocol"}
	for _, settings := range testenv.ByLane(all[:1], all) {
		t.Run("settings"+settings, func(t *testing.T) {
			t.Parallel()
			d := behindPooler(t, postgres(t), 3)
			d.source += settings
			storeEvents(t, d)
		})
	}
}

// Tables that earlier releases have written. These strings never change.
var storedEvents = []string{
	`CREATE TABLE bank_streams (name TEXT NOT NULL PRIMARY KEY, last BIGINT NOT NULL)`,
	`CREATE TABLE bank_events (stream TEXT NOT NULL, number BIGINT NOT NULL, id TEXT NOT NULL, type TEXT NOT NULL, json BOOLEAN NOT NULL,
		created BIGINT NOT NULL, data {bytes}, metadata {bytes}, PRIMARY KEY (stream, number))`,
	`INSERT INTO bank_streams VALUES ('account-7', 5), ('account-8', -1)`, // the events 0 to 3 were deleted
	`INSERT INTO bank_events VALUES ('account-7', 4, '11111111-1111-1111-1111-111111111111', 'opened', TRUE, 1798052400123456, {x}7b7d', NULL)`,
	`INSERT INTO bank_events VALUES ('account-7', 5, '22222222-2222-2222-2222-222222222222', 'closed', FALSE, 1798052400123457, NULL, {x}7b7d')`,
}

// text returns a statement with the binary values of the dialect.
func (d database) text(statement string) string {
	if d.dialect == sqlstore.Postgres {
		return strings.NewReplacer("{bytes}", "BYTEA", "{x}", `'\x`).Replace(statement)
	}
	return strings.NewReplacer("{bytes}", "BLOB", "{x}", "x'").Replace(statement)
}

func readStoredEvents(t *testing.T, d database) {
	t.Helper()
	db := d.open(t)
	for _, statement := range storedEvents {
		_, err := db.ExecContext(t.Context(), d.text(statement))
		require.NoError(t, err)
	}
	s := d.events(t)
	page, err := s.ReadPage(t.Context(), "account-7", 0, 10)
	require.NoError(t, err)
	require.Len(t, page.Events, 2)
	opened, closed := page.Events[0].Event, page.Events[1].Event
	created := time.Date(2026, 12, 23, 19, 0, 0, 123456000, time.UTC)
	require.Equal(t, &eventstore.Event{
		Stream: "account-7", Number: 4, ID: opened.ID, Type: "opened", JSON: true, Data: []byte(`{}`), Created: created,
	}, opened)
	require.Equal(t, "11111111-1111-1111-1111-111111111111", opened.ID.String())
	require.Equal(t, &eventstore.Event{
		Stream: "account-7", Number: 5, ID: closed.ID, Type: "closed", Metadata: []byte(`{}`), Created: created.Add(time.Microsecond),
	}, closed)
	page, err = s.ReadPage(t.Context(), "account-8", 0, 10)
	require.NoError(t, err)
	require.Equal(t, int64(-1), page.Last)

	// New events have the same format.
	_, err = s.Append(t.Context(), "account-9", eventstore.NoStream, []eventstore.EventData{{ID: opened.ID, Type: "opened", JSON: true, Data: opened.Data}})
	require.NoError(t, err)
	var same int
	require.NoError(t, db.QueryRowContext(t.Context(), `SELECT count(*) FROM bank_events a JOIN bank_events b ON a.id = b.id AND a.type = b.type
		AND a.json = b.json AND a.data = b.data WHERE a.stream = 'account-7' AND b.stream = 'account-9' AND b.number = 0
		AND b.created > a.created - 1000000000000000 AND b.metadata IS NULL`).Scan(&same))
	require.Equal(t, 1, same)
}

func TestStoredEventsOfEarlierVersions(t *testing.T) { readStoredEvents(t, sqlite(t, usual...)) }

func TestStoredEventsOfEarlierVersionsPostgres(t *testing.T) { readStoredEvents(t, postgres(t)) }

func TestMistakesWithEvents(t *testing.T) {
	d := postgres(t)
	s := d.events(t)
	one := []eventstore.EventData{{Type: "opened"}}
	for _, name := range []string{"a\x00", "a\xff"} {
		_, err := s.Append(t.Context(), name, eventstore.NoStream, one)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, "must be valid UTF-8 without NUL bytes")
		_, err = s.ReadPage(t.Context(), name, 0, 1)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorIs(t, s.TruncateBefore(t.Context(), name, 1), eventstore.ErrArgument)
		_, err = s.Append(t.Context(), "a", eventstore.NoStream, []eventstore.EventData{{Type: name}})
		require.ErrorIs(t, err, eventstore.ErrArgument)
	}
	db := d.open(t)
	for _, name := range []string{"", "a b", `a"b`, "1a", "a.b", strings.Repeat("a", 56)} {
		_, err := sqlstorage.New(t.Context(), db, d.dialect, name)
		require.ErrorIs(t, err, eventstore.ErrArgument, name)
	}
	_, err := sqlstorage.New(t.Context(), db, d.dialect, strings.Repeat("a", 55))
	require.NoError(t, err)
	_, err = sqlstorage.New(t.Context(), nil, d.dialect, "bank")
	require.ErrorContains(t, err, "the database is nil")
	_, err = sqlstorage.New(t.Context(), db, 0, "bank")
	require.ErrorContains(t, err, "unknown dialect 0")
	_, err = sqlstorage.New(t.Context(), db, d.dialect, "bank", sqlstorage.PollInterval(0))
	require.ErrorContains(t, err, "the poll interval must be positive")
	_, err = sqlstorage.New(t.Context(), db, sqlstore.SQLite, "other")
	require.ErrorContains(t, err, "check that the database matches the dialect SQLite")
	_, err = sqlstorage.New(t.Context(), sqlite(t).open(t), sqlstore.Postgres, "other")
	require.ErrorContains(t, err, "check that the database matches the dialect PostgreSQL")
}
