package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/sqlstorage"
	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/typed"
	"github.com/goeventstore/eventstore/typed/sqlkeys"
)

type paid struct{}

var paidEvents = typed.NewRegistry[paid](typed.JSON[paid]("paid"))

// teller is a process that counts payments.
type teller struct {
	storage eventsrc.MultiAppender
	stream  *eventsrc.Stream[paid]
	view    *eventsrc.View[paid, int]
	keys    typed.Keys
}

func newTeller(t *testing.T, db *sql.DB) teller {
	storage, err := sqlstorage.New(t.Context(), db, sqlstore.Postgres, "bank")
	require.NoError(t, err)
	keys, err := sqlkeys.New(t.Context(), db, sqlstore.Postgres, "keys")
	require.NoError(t, err)

	wrapped := &struct{ eventsrc.MultiAppender }{storage}
	stream := eventsrc.NewStream(wrapped, "account", paidEvents)
	view := eventsrc.NewView(stream, eventsrc.ViewConfig[paid, int]{Evolve: func(n int, _ typed.Event[paid]) int { return n + 1 }})
	return teller{wrapped, stream, view, keys}
}

var errPaid = errors.New("already paid")

// Each call is made while the synchronous standby is away. Its commit is canceled, so the primary shows its result. The
// repeat, in another process, finds that result, and must not confirm it until the standby is back.
func TestARepeatWaitsForTheStandbyPostgres(t *testing.T) {
	t.Parallel()
	payUnless := func(reason error) func(context.Context, teller, string) error {
		return func(ctx context.Context, p teller, key string) error {
			_, err := p.view.Update(ctx, key, func(n int) ([]paid, error) {
				if n > 0 {
					return nil, reason
				}
				return []paid{{}}, nil
			})
			if err == errPaid { //nolint:errorlint // wrapped, it is not confirmed
				return nil
			}
			return err
		}
	}
	payWith := func(option func(string) eventsrc.WriteOption) func(context.Context, teller, string) error {
		return func(ctx context.Context, p teller, key string) error {
			_, err := p.stream.Save(ctx, key, p.stream.Insert(paid{}).With(option("id")))
			return err
		}
	}
	old := eventsrc.Memory()
	_, err := old.Append(t.Context(), "moved-1", eventstore.Any, paidEvents.Encode(paid{}))
	require.NoError(t, err)

	calls := map[string]func(ctx context.Context, p teller, key string) error{
		"RequestID":          payWith(eventsrc.RequestID),
		"Once":               payWith(eventsrc.Once),
		"nothing left to do": payUnless(nil),
		"a rejection":        payUnless(errPaid),
		"Transact": func(ctx context.Context, p teller, key string) error {
			_, err := eventsrc.Transact(ctx, p.storage, func(tx *eventsrc.Tx) error {
				p.view.Emit(tx, key, paid{})
				return nil
			}, eventsrc.RequestID(key))
			return err
		},
		"TruncateBefore": func(ctx context.Context, p teller, _ string) error {
			return p.storage.TruncateBefore(ctx, "account-old", 1)
		},
		"CopyStreams": func(ctx context.Context, p teller, _ string) error {
			for _, err := range eventsrc.CopyStreams(ctx, p.storage, old.(eventsrc.Lister), "moved") {
				return err
			}
			return errors.New("no stream")
		},
		"Key": func(ctx context.Context, p teller, key string) error {
			_, err := p.keys.Key(ctx, key)
			return err
		},
		"Erase": func(ctx context.Context, p teller, _ string) error { return p.keys.Erase(ctx, "old") },
	}

	primary := pg.Run(t)
	db := database{sqlstore.Postgres, "pgx", primary.Source("postgres")}.open(t)
	first, second := newTeller(t, db), newTeller(t, db)
	require.NoError(t, calls["RequestID"](t.Context(), first, "old"))
	require.NoError(t, calls["Key"](t.Context(), first, "old"))
	standby := lostStandby(t, primary, db)

	for name, call := range calls {
		for _, p := range []teller{first, second} {
			require.ErrorIs(t, cancelWhenWaiting(t, db, func(ctx context.Context) error { return call(ctx, p, name) }), context.Canceled, name)
		}
	}
	state, err := second.view.Get(t.Context(), "RequestID")
	require.NoError(t, err)
	require.Equal(t, 1, state.Value, "a query does not wait")

	follow(t, standby, primary)
	for name, call := range calls {
		require.NoError(t, call(t.Context(), second, name), name)
	}

	require.NoError(t, standby.Promote())
	after := newTeller(t, database{sqlstore.Postgres, "pgx", standby.Source("postgres")}.open(t))
	for _, name := range []string{"RequestID", "Once", "nothing left to do", "a rejection", "Transact"} {
		state, err := after.view.Get(t.Context(), name)
		require.NoError(t, err)
		require.Equal(t, 1, state.Value, name)
	}
	for person, want := range map[string]bool{"Key": true, "old": false} {
		_, found, err := after.keys.Find(t.Context(), person)
		require.NoError(t, err)
		require.Equal(t, want, found, person)
	}
}

// With this handler, pgx asks PostgreSQL to cancel the wait, which then reports a success.
func TestACanceledWaitForTheStandbyIsNoSuccessPostgres(t *testing.T) {
	t.Parallel()
	primary := pg.Run(t)
	cfg, err := pgxpool.ParseConfig(primary.Source("postgres"))
	require.NoError(t, err)
	cfg.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: time.Minute}
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()
	require.NoError(t, pgxstore.CreateTable(t.Context(), pool, "checkpoints"))
	store, err := pgxstore.New(t.Context(), pool, "checkpoints")
	require.NoError(t, err)

	db := database{sqlstore.Postgres, "pgx", primary.Source("postgres")}.open(t)
	lostStandby(t, primary, db)
	require.Error(t, cancelWhenWaiting(t, db, func(ctx context.Context) error { return store.Save(ctx, "model", eventstore.After(1)) }))
}

// lostStandby returns a standby that gets no commits, although they all wait for it.
func lostStandby(t *testing.T, primary *pg.Server, db *sql.DB) *pg.Server {
	standby, err := primary.Replica()
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, standby.Stop()) })

	configure(t, db, `synchronous_standby_names = '*'`)
	require.Eventually(t, func() bool { // the setting reaches the processes one by one
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		_, err := db.ExecContext(ctx, `SELECT pg_logical_emit_message(true, 'probe', '')`)
		return err != nil
	}, time.Minute, time.Millisecond)
	return standby
}

func follow(t *testing.T, standby, primary *pg.Server) {
	db := database{sqlstore.Postgres, "pgx", standby.Source("postgres")}.open(t)
	configure(t, db, `primary_conninfo = '`+primary.Source("postgres")+`'`)
}

func configure(t *testing.T, db *sql.DB, setting string) {
	for _, statement := range []string{`ALTER SYSTEM SET ` + setting, `SELECT pg_reload_conf()`} {
		_, err := db.ExecContext(t.Context(), statement)
		require.NoError(t, err)
	}
}

// cancelWhenWaiting cancels a call once its commit waits for the standby. It returns when that commit is visible.
func cancelWhenWaiting(t *testing.T, db *sql.DB, call func(context.Context) error) error {
	count := func(query string) (n int) {
		require.NoError(t, db.QueryRowContext(t.Context(), `SELECT `+query+` FROM pg_stat_activity WHERE wait_event = 'SyncRep'`).Scan(&n))
		return n
	}
	endWaits := func() {
		for count(`count(pg_cancel_backend(pid))`) > 0 {
			time.Sleep(time.Millisecond)
		}
	}
	endWaits()
	defer endWaits()

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- call(ctx) }()
	for len(result) == 0 && count(`count(*)`) == 0 {
		time.Sleep(time.Millisecond)
	}
	cancel()
	return <-result
}
